package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/common/util"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	"helm.sh/helm/v4/pkg/engine"
	"k8s.io/client-go/rest"
)

// render prints the manifests of a release, with the values from standard input. Its arguments are
// the chart, the release's name, and optionally the URL of an API server that answers "lookup",
// which makes it an upgrade.
func render(arguments []string) error {
	if len(arguments) < 2 || len(arguments) > 3 {
		return errors.New(usage)
	}
	chart, err := loader.Load(arguments[0])
	if err != nil {
		return err
	}
	input, err := io.ReadAll(os.Stdin)
	if err != nil {
		return err
	}
	given, err := common.ReadValues(input)
	if err != nil {
		return err
	}
	release := common.ReleaseOptions{Name: arguments[1], Namespace: "leases", IsUpgrade: len(arguments) == 3}
	values, err := util.ToRenderValues(chart, given, release, nil) // checks the schema
	if err != nil {
		return err
	}
	var renderer engine.Engine
	if len(arguments) == 3 {
		renderer = engine.New(&rest.Config{Host: arguments[2]})
	}
	files, err := renderer.Render(chart, values)
	if err != nil {
		return err
	}
	var manifests []string
	for name, text := range files {
		if text = strings.TrimSpace(text); text != "" && strings.HasSuffix(name, ".yaml") {
			manifests = append(manifests, strings.TrimPrefix(text, "---\n"))
		}
	}
	slices.Sort(manifests)
	_, err = fmt.Println(strings.Join(manifests, "\n---\n"))
	return err
}
