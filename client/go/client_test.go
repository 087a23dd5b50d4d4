// Tests of a client's configuration.

package tenure_test

import (
	"errors"
	"strings"
	"testing"

	"tenure.invalid/tenure"
	"tenure.invalid/tenure/tenuretest"
)

func TestNamespaceVariableOfHoldIsRefused(t *testing.T) {
	t.Setenv("TENURE_NAMESPACE_OPTION", "billing")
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

func TestNamespaceVariableIsObeyed(t *testing.T) {
	n := newNode(t)
	t.Setenv("TENURE_NAMESPACE", "billing")
	for given, used := range map[string]string{"": "billing", "shop": "shop"} {
		c, err := tenure.New(tenure.Config{Address: n.socket(), Namespace: given})
		must(t, err)
		defer c.Close()
		lock(t, c, "report", none)
		if listed := n.run(t, "list", "--namespace", used); !strings.Contains(string(listed), "report") {
			t.Errorf("%s has %q", used, listed)
		}
	}
}
