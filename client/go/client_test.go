// Tests of a client's configuration.

package tenure_test

import (
	"errors"
	"log/slog"
	"strings"
	"testing"

	"tenure.invalid/tenure"
	"tenure.invalid/tenure/tenuretest"
)

func TestNamespaceVariableIsNotIgnored(t *testing.T) {
	t.Setenv("TENURE_TOKEN", "7") // as under a `tenure hold` that has inherited the variable
	t.Setenv("TENURE_NAMESPACE", "billing")
	_, err := tenure.New(tenure.Config{})
	if !errors.Is(err, tenure.ErrInvalid) || !strings.Contains(err.Error(), `set Config.Namespace to "billing"`) {
		t.Errorf("New returned %v", err)
	}
	tenuretest.NewClient(t, "unused.sock")
	for _, row := range [][2]string{{"billing", "default"}, {"billing", "billing"}, {"default", ""}, {"", ""}} {
		t.Setenv("TENURE_NAMESPACE", row[0])
		c, err := tenure.New(tenure.Config{Namespace: row[1]})
		must(t, err)
		c.Close()
	}
}

func TestNamespaceVariableUnderHoldIsOnlyReported(t *testing.T) {
	t.Setenv("TENURE_NAMESPACE_OPTION", "billing")
	for _, row := range []struct {
		variable, namespace string
		warnings            int
	}{{"billing", "", 1}, {"billing", "default", 0}, {"billing", "billing", 0}, {"default", "", 0}, {"", "", 0}} {
		t.Setenv("TENURE_NAMESPACE", row.variable)
		var log strings.Builder
		c, err := tenure.New(tenure.Config{Namespace: row.namespace, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		must(t, err)
		c.Close()
		if strings.Count(log.String(), "ignores TENURE_NAMESPACE") != row.warnings {
			t.Errorf("%+v: the log has %q", row, log.String())
		}
	}
}
