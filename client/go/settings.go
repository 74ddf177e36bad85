package kvd

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/grpc"
)

type settings struct {
	endpoints                               []endpoint
	caFile, certFile, keyFile               string
	user, password, passwordFile, tokenFile string
	timeout                                 time.Duration
	dialOptions                             []grpc.DialOption // Lets tests replace the network.
}

// A Setting is an argument of [Connect]. Each one overrides the environment variable that its comment names.
type Setting func(*settings) error

// WithCA trusts the certificates in a PEM file instead of the system's, and turns on TLS (KVCTL_CACERT).
func WithCA(file string) Setting {
	return func(s *settings) error { return setOnce(&s.caFile, file, "WithCA") }
}

// WithCertificate presents a client certificate, and turns on TLS (KVCTL_CERT and KVCTL_KEY).
func WithCertificate(certFile, keyFile string) Setting {
	return func(s *settings) error {
		return cmp.Or(setOnce(&s.certFile, certFile, "WithCertificate"), setOnce(&s.keyFile, keyFile, "WithCertificate"))
	}
}

// WithUser logs in as a user, who also needs a password (KVCTL_USER, which may be name:password).
func WithUser(name string) Setting {
	return func(s *settings) error { return setOnce(&s.user, name, "WithUser") }
}

// WithPassword sets the user's password (KVCTL_PASSWORD).
func WithPassword(password string) Setting {
	return func(s *settings) error { return setOnce(&s.password, password, "WithPassword") }
}

// WithPasswordFile reads the user's password from a file, at every login (KVCTL_PASSWORD_FILE).
func WithPasswordFile(file string) Setting {
	return func(s *settings) error { return setOnce(&s.passwordFile, file, "WithPasswordFile") }
}

// WithTokenFile authenticates with the token in a file, such as a ServiceAccount's (KVCTL_TOKEN_FILE). The file is
// read again whenever the token is rejected.
func WithTokenFile(file string) Setting {
	return func(s *settings) error { return setOnce(&s.tokenFile, file, "WithTokenFile") }
}

// WithTimeout limits calls whose context has no deadline. The default is 10 seconds (KVCTL_COMMAND_TIMEOUT).
func WithTimeout(timeout time.Duration) Setting {
	return func(s *settings) error {
		if timeout < time.Millisecond {
			return invalid("WithTimeout needs at least 1ms, not %v", timeout)
		}
		return setOnce(&s.timeout, timeout, "WithTimeout")
	}
}

func setOnce[T comparable](field *T, value T, name string) error {
	var zero T
	if value == zero {
		return invalid("the argument of %s is empty", name)
	}
	if *field != zero {
		return invalid("%s is given twice", name)
	}
	*field = value
	return nil
}

func newSettings(endpoints string, given []Setting) (*settings, error) {
	s := &settings{}
	for _, set := range given {
		if set == nil {
			return nil, invalid("a setting of Connect is nil")
		}
		if err := set(s); err != nil {
			return nil, err
		}
	}
	if s.timeout == 0 {
		text := cmp.Or(strings.TrimSpace(os.Getenv("KVCTL_COMMAND_TIMEOUT")), "10s")
		if s.timeout, _ = time.ParseDuration(text); s.timeout <= 0 {
			return nil, invalid("KVCTL_COMMAND_TIMEOUT is %q; expected a positive duration, such as 10s", text)
		}
	}
	s.caFile = cmp.Or(s.caFile, os.Getenv("KVCTL_CACERT"))
	if s.certFile == "" {
		s.certFile, s.keyFile = os.Getenv("KVCTL_CERT"), os.Getenv("KVCTL_KEY")
		if (s.certFile == "") != (s.keyFile == "") {
			return nil, invalid("set both KVCTL_CERT and KVCTL_KEY, or neither")
		}
	}
	err := s.chooseCredentials()
	// The files are read again later, when the program may be in another directory.
	for _, file := range []*string{&s.caFile, &s.certFile, &s.keyFile, &s.passwordFile, &s.tokenFile} {
		if *file != "" && err == nil {
			*file, err = filepath.Abs(*file)
		}
	}
	if err == nil {
		list := cmp.Or(endpoints, os.Getenv("KVCTL_ENDPOINTS"), "127.0.0.1:2379")
		s.endpoints, err = parseEndpoints(list, s.caFile != "" || s.certFile != "")
	}
	return s, err
}

func (s *settings) chooseCredentials() error {
	hasPassword := s.password != "" || s.passwordFile != ""
	password := os.Getenv("KVCTL_PASSWORD")
	if s.user == "" && s.tokenFile == "" {
		if s.tokenFile = os.Getenv("KVCTL_TOKEN_FILE"); s.tokenFile == "" {
			s.user = os.Getenv("KVCTL_USER")
		}
		if password == "" {
			s.user, password, _ = strings.Cut(s.user, ":")
		}
	}
	switch {
	case s.user != "" && s.tokenFile != "":
		return invalid("use either WithUser or WithTokenFile, not both")
	case s.password != "" && s.passwordFile != "":
		return invalid("use either WithPassword or WithPasswordFile, not both")
	case hasPassword && s.user == "":
		return invalid("a password needs a user; use WithUser, or set KVCTL_USER and no token file")
	case hasPassword || s.user == "":
		return nil
	}
	if s.password = password; password == "" {
		if s.passwordFile = os.Getenv("KVCTL_PASSWORD_FILE"); s.passwordFile == "" {
			return invalid("user %q has no password; use WithPassword, or set KVCTL_PASSWORD or KVCTL_PASSWORD_FILE", s.user)
		}
	}
	return nil
}

func (s *settings) loadTLS() (*tls.Config, error) {
	config := &tls.Config{}
	if s.caFile != "" {
		ca, err := readFile("CA", s.caFile)
		if err != nil {
			return nil, err
		}
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM([]byte(ca)) {
			return nil, invalid("the CA file %s contains no PEM certificate", s.caFile)
		}
	}
	if s.certFile != "" {
		cert, certErr := readFile("certificate", s.certFile)
		key, keyErr := readFile("key", s.keyFile)
		if err := cmp.Or(certErr, keyErr); err != nil {
			return nil, err
		}
		pair, err := tls.X509KeyPair([]byte(cert), []byte(key))
		if err != nil {
			return nil, invalid("cannot use the certificate %s with the key %s: %v", s.certFile, s.keyFile, err)
		}
		// With config.Certificates, Go would withhold a certificate from another CA, and hide the real problem.
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	}
	return config, nil
}

// readFile returns a file's text without the byte order mark and final line ending that editors add.
func readFile(kind, path string) (string, error) {
	data, err := os.ReadFile(path)
	text := strings.TrimRight(strings.TrimPrefix(string(data), "\ufeff"), "\r\n")
	if err == nil && text == "" {
		err = errors.New(path + " is empty")
	}
	if err != nil {
		return "", newError("cannot read the "+kind+" file: "+err.Error(), ErrInvalidRequest, err)
	}
	return text, nil
}
