// Tests of a client's configuration.

package tenure_test

import (
	"strings"
	"testing"

	"tenure.invalid/tenure"
)

func TestNamespaceVariableIsObeyed(t *testing.T) {
	n := newNode(t)
	for _, row := range []struct{ variable, given, used string }{
		{"billing", "", "billing"}, {"billing", "shop", "shop"}, {"", "", "default"},
	} {
		t.Setenv("TENURE_NAMESPACE", row.variable)
		c, err := tenure.New(tenure.Config{Address: n.socket(), Namespace: row.given})
		must(t, err)
		defer c.Close()
		lock(t, c, "report", none)
		if listed := n.run(t, "list", "--namespace", row.used); !strings.Contains(string(listed), "report") {
			t.Errorf("%s has %q", row.used, listed)
		}
	}
}
