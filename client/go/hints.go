// This file has the cures that errors name for common mistakes.

package tenure

import (
	"errors"
	"os"
	"strings"
	"syscall"
)

const (
	tokenFileHint = "`tenure access token` writes a token file"
	noClusterHint = "`tenure doctor` on it tells whether it waits for other nodes, or needs a join token or `tenure cluster init`"
	portHint      = "check that the URL names the port of the nodes' --api, not the one of --listen or --http"
	trustHint     = "it may be of another cluster, or need another ca_file, or the token file lacks the root. Also " + portHint
)

// dialHint returns what to append to the error of a dial, or "".
func dialHint(network, address string, err error) string {
	isURL := strings.Contains(address, ":") && !strings.Contains(address, "/") || strings.Contains(address, "?token_file=")
	switch {
	case network != "unix" && strings.Contains(err.Error(), "unrecognized name"): // The alert has no public type.
		return "; it has no certificate: it is a sidecar without --api-tls-cert, or in no cluster yet; " + noClusterHint
	case network != "unix":
		return ""
	case errors.Is(err, syscall.ECONNREFUSED):
		return "; start tenured. If it runs, this socket file is stale: in a container, mount the socket's directory and not the file"
	case isURL:
		return "; a network port is named as tenure://HOST:PORT?token_file=PATH"
	case errors.Is(err, os.ErrNotExist):
		return "; start tenured, or name its socket in Config.Address or TENURE_SOCKET"
	}
	return ""
}

// refusalHint returns what to append to a node's error, or "". Only its words tell two denials apart.
func refusalHint(e *Error) string {
	switch {
	case e.Status == StatusUninitialised:
		return "; " + noClusterHint
	case e.Kind == ErrDenied && strings.Contains(e.Message, "was revoked"):
		return "; `tenure access token` makes a new token"
	case e.Kind == ErrDenied && strings.Contains(e.Message, " lacks the role "):
		return "; `tenure access grant` adds the role"
	}
	return ""
}
