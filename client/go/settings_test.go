package kvd

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func fileWith(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "file")
	check(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func setEnvironment(t *testing.T, assignments string) {
	for assignment := range strings.FieldsSeq(assignments) {
		name, value, _ := strings.Cut(assignment, "=")
		t.Setenv("KVCTL_"+name, value)
	}
}

func TestEndpoints(t *testing.T) {
	for list, want := range map[string]string{
		"a":                         "[dns:///a:2379 tls]",
		`"a:1, http://b/ ,:3,"`:     "[dns:///a:1 tls dns:///b:2379 dns:///127.0.0.1:3 tls]",
		"::1,http://[::1]:4\r\n":    "[dns:///[::1]:2379 tls dns:///[::1]:4]",
		"unix:/run/a,unix:///run/b": "[unix:///run/a tls unix:///run/b tls]",
	} {
		endpoints, err := parseEndpoints(list, true)
		check(t, err)
		var got []string
		for _, e := range endpoints {
			if got = append(got, strings.NewReplacer("%5B", "[", "%5D", "]").Replace(e.target)); e.tls {
				got = append(got, "tls")
			}
		}
		expect(t, got, want)
	}
	plain, err := parseEndpoints("a,https://b", false)
	check(t, err)
	expect(t, []bool{plain[0].tls, plain[1].tls}, "[false true]")
	for _, list := range []string{" , ", "a b", "a:x", "a:0", "a:65536", "ftp://a", "http://", "a/b", "me@a", "unix:", "a:1;b:2"} {
		_, err := parseEndpoints(list, false)
		expectError(t, err, ErrInvalidRequest)
		expectMention(t, err, list)
	}
}

func TestCredentialsAreChosenAsAGroup(t *testing.T) {
	for _, test := range []struct {
		environment string
		given       []Setting
		want        string // The user, password, password file and token file.
	}{
		{"USER=u:p:q PASSWORD_FILE=/f", nil, "u|p:q||"},
		{"USER=u PASSWORD=p PASSWORD_FILE=/f", nil, "u|p||"},
		{"USER=u PASSWORD_FILE=f", nil, "u||/f|"},
		{"USER=u:p TOKEN_FILE=/t", nil, "|||/t"},
		{"USER=u:p TOKEN_FILE=/t PASSWORD=e", []Setting{WithUser("me")}, "me|e||"},
		{"USER=u:p", []Setting{WithTokenFile("t")}, "|||/t"},
		{"USER=u:p", []Setting{WithPasswordFile("/mine")}, "u||/mine|"},
	} {
		t.Run(test.environment, func(t *testing.T) {
			t.Chdir("/")
			setEnvironment(t, test.environment)
			s, err := newSettings("", test.given)
			check(t, err)
			expect(t, fmt.Sprintf("%s|%s|%s|%s", s.user, s.password, s.passwordFile, s.tokenFile), test.want)
		})
	}
}

func TestConnectNamesABadSetting(t *testing.T) {
	text := fileWith(t, "two words\n")
	for _, test := range []struct {
		fact, environment string
		given             []Setting
	}{
		{"KVCTL_COMMAND_TIMEOUT", "COMMAND_TIMEOUT=5", nil},
		{"KVCTL_KEY", "CERT=" + text, nil},
		{"has no password", "USER=u", nil},
		{"needs a user", "", []Setting{WithPassword("p")}},
		{"not both", "", []Setting{WithUser("u"), WithTokenFile(text)}},
		{"WithCA is empty", "", []Setting{WithCA("")}},
		{"twice", "", []Setting{WithUser("a"), WithUser("b")}},
		{"WithTimeout", "", []Setting{WithTimeout(0)}},
		{"no PEM", "", []Setting{WithCA(text)}},
		{"certificate " + text, "", []Setting{WithCertificate(text, text)}},
		{"one token", "", []Setting{WithTokenFile(text)}},
		{"is empty", "USER=u", []Setting{WithPasswordFile(fileWith(t, "\r\n"))}},
		{text + ".missing", "TOKEN_FILE=" + text + ".missing", nil},
	} {
		t.Run("", func(t *testing.T) {
			setEnvironment(t, test.environment)
			_, err := Connect("", test.given...)
			expectError(t, err, ErrInvalidRequest)
			expectMention(t, err, test.fact)
		})
	}
}
