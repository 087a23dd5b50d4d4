// Tests of a client's configuration.

package tenure_test

import (
	"log/slog"
	"strings"
	"testing"

	"tenure.invalid/tenure"
)

func TestIgnoredNamespaceVariableIsReported(t *testing.T) {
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
