package kvd

import (
	"cmp"
	"net"
	"net/netip"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"
)

type endpoint struct {
	name   string // As the user wrote it.
	target string // As gRPC takes it.
	tls    bool
}

func parseEndpoints(list string, tlsByDefault bool) ([]endpoint, error) {
	var endpoints []endpoint
	// Like kvctl, ignore the double quotes that some environment files leave in.
	for name := range strings.SplitSeq(strings.ReplaceAll(list, `"`, ""), ",") {
		if name = strings.TrimSpace(name); name == "" {
			continue
		}
		parsed, ok := parseEndpoint(name, tlsByDefault)
		if !ok {
			return nil, invalid("endpoint %q is not valid; expected host, host:port, https://host:port or unix:/path", name)
		}
		endpoints = append(endpoints, parsed)
	}
	if len(endpoints) == 0 {
		return nil, invalid("the endpoint list %q is empty", list)
	}
	return endpoints, nil
}

func parseEndpoint(name string, tlsByDefault bool) (endpoint, bool) {
	if path, ok := strings.CutPrefix(name, "unix:"); ok {
		path = strings.TrimPrefix(path, "//")
		absolute, err := filepath.Abs(path)
		target := url.URL{Scheme: "unix", Path: absolute}
		return endpoint{name, target.String(), tlsByDefault}, path != "" && err == nil
	}
	text := name
	if ip, err := netip.ParseAddr(name); err == nil && ip.Is6() {
		text = "[" + name + "]"
	}
	if !strings.Contains(text, "://") {
		text = "//" + text
	}
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || u.User != nil || u.Scheme == "" && u.Path != "" {
		return endpoint{}, false
	}
	if u.Host[0] != '[' && strings.ContainsAny(u.Hostname(), ":;") { // Probably a list with another separator.
		return endpoint{}, false
	}
	port := cmp.Or(u.Port(), "2379")
	number, err := strconv.ParseUint(port, 10, 16)
	useTLS, known := map[string]bool{"": tlsByDefault, "http": false, "https": true}[u.Scheme]
	target := url.URL{Scheme: "dns", Path: "/" + net.JoinHostPort(cmp.Or(u.Hostname(), "127.0.0.1"), port)}
	return endpoint{name, target.String(), useTLS}, known && err == nil && number != 0
}
