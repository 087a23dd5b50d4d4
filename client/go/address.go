package tenure

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"unicode"
)

var (
	hostPattern  = regexp.MustCompile(`^(?:([\w.-]+)|\[([0-9A-Fa-f:.]+)\])(?::([1-9]\d*))?$`)
	tokenPattern = regexp.MustCompile(`tenure_[0-9a-fA-F]{64}`)
)

// An address (protocol.md, 3.2) has either a socket or hosts. The paths of a URL are made absolute.
type address struct {
	socket, tokenFile, caFile string
	hosts                     []hostPort
}

type hostPort struct{ host, port string }

// badURL never repeats the URL, which may hold a secret by mistake.
func badURL(rule string) error {
	return errorf(ErrInvalid, "the address %s; the form is tenure://HOST,...?token_file=PATH", rule)
}

func parseAddress(text string) (a address, err error) {
	scheme, rest, isURL := strings.Cut(text, "://")
	switch {
	case tokenPattern.MatchString(text):
		return a, badURL("must name a file with the access token, not the token")
	case !isURL:
		return address{socket: text}, nil
	case !strings.EqualFold(scheme, "tenure") || strings.Contains(rest, "#"):
		return a, badURL("must be a socket's path, or a tenure URL without a fragment")
	}
	hosts, query, _ := strings.Cut(rest, "?")
	files := map[string]*string{"token_file": &a.tokenFile, "ca_file": &a.caFile}
	for pair := range strings.SplitSeq(query, "&") {
		name, value, _ := strings.Cut(pair, "=")
		if file := files[name]; file == nil || *file != "" {
			return a, badURL("takes token_file and perhaps ca_file, each once")
		} else if *file, err = parsePath(value); err != nil {
			return a, err
		}
	}
	switch {
	case a.tokenFile == "":
		err = badURL("needs token_file")
	case !strings.HasPrefix(hosts, "/"):
		a.hosts, err = parseHosts(strings.TrimSuffix(hosts, "/"))
	case a.caFile != "":
		err = badURL("of a socket takes no ca_file")
	default:
		a.socket, err = parsePath(hosts)
	}
	return a, err
}

func parsePath(text string) (string, error) {
	path, err := url.PathUnescape(text)
	if err != nil || path == "" || strings.ContainsFunc(path, unicode.IsControl) {
		return "", badURL("has a path that is empty, badly escaped or has a control character")
	}
	return filepath.Abs(path)
}

func parseHosts(text string) (hosts []hostPort, _ error) {
	for host := range strings.SplitSeq(text, ",") {
		parts := hostPattern.FindStringSubmatch(host)
		if parts == nil || len(hosts) == 16 {
			return nil, badURL("needs 1 to 16 hosts, each NAME or [IPV6] and perhaps :PORT")
		}
		name, ipv6, port := parts[1], parts[2], cmp.Or(parts[3], "7422")
		ip, _ := netip.ParseAddr(ipv6)
		if _, err := strconv.ParseUint(port, 10, 16); err != nil || ipv6 != "" && !ip.Is6() {
			return nil, badURL("has a port above 65535, or a malformed IPv6 address")
		}
		hosts = append(hosts, hostPort{name + ipv6, port})
	}
	return hosts, nil
}

// credentials are what a client logs in with, and what it trusts.
type credentials struct {
	token         string
	files         string         // the text of the files that were read
	roots         *x509.CertPool // nil for the system's CAs
	isClusterRoot bool           // roots come from the token file
}

// credentials reads the access token, if there is a token file, and what TLS is to trust: ca_file,
// or else the root certificate in the token file, or else the system's CAs.
func (a *address) credentials() (*credentials, *Error) {
	if a.tokenFile == "" {
		return &credentials{}, nil
	}
	file, err := readText(a.tokenFile)
	if os.IsNotExist(err) {
		return nil, errorf(ErrInvalid, "cannot read token_file: %w; %s", err, tokenFileHint)
	} else if err != nil {
		return nil, errorf(ErrInvalid, "cannot read token_file: %w", err)
	}
	token, _, _ := strings.Cut(strings.TrimSpace(string(file)), "\n")
	if token = strings.TrimSpace(token); token == "" || tokenPattern.FindString(token) != token {
		return nil, errorf(ErrInvalid, "%s does not begin with an access token; %s", a.tokenFile, tokenFileHint)
	}
	path, c := a.caFile, &credentials{token: token, files: string(file)}
	if path != "" {
		if file, err = readText(path); err != nil {
			return nil, errorf(ErrInvalid, "cannot read ca_file: %w", err)
		}
		c.files += string(file)
	} else if strings.Contains(c.files, "-----BEGIN") {
		path, c.isClusterRoot = a.tokenFile, true
	} else {
		return c, nil
	}
	if c.roots = x509.NewCertPool(); !c.roots.AppendCertsFromPEM(file) {
		return nil, errorf(ErrInvalid, "%s has no valid certificate", path)
	}
	return c, nil
}

// readText reads a file without its byte order marks. A bundle may have one for each file in it.
func readText(path string) ([]byte, error) {
	file, err := os.ReadFile(path)
	return bytes.ReplaceAll(file, []byte("\ufeff"), nil), err
}
