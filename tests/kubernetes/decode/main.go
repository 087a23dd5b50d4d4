// Command decode reads Kubernetes manifests strictly, with Kubernetes' own API types, and prints
// their objects as one JSON array. A field that is unknown, repeated, in the wrong case or of the
// wrong type is an error, as it is for "kubectl apply --validate=strict".
//
// With --chart it renders a Helm chart instead.
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	policy "k8s.io/api/policy/v1"
	rbac "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/runtime"
	serializer "k8s.io/apimachinery/pkg/runtime/serializer/json"
	"k8s.io/apimachinery/pkg/util/yaml"
)

const usage = "usage: decode MANIFEST... | decode --chart CHART RELEASE [API_URL] <VALUES"

func strictDecoder() (runtime.Decoder, error) {
	scheme := runtime.NewScheme()
	groups := runtime.NewSchemeBuilder(apps.AddToScheme, batch.AddToScheme, core.AddToScheme,
		monitoring.AddToScheme, networking.AddToScheme, policy.AddToScheme, rbac.AddToScheme)
	if err := groups.AddToScheme(scheme); err != nil {
		return nil, err
	}
	options := serializer.SerializerOptions{Yaml: true, Strict: true}
	return serializer.NewSerializerWithOptions(serializer.DefaultMetaFactory, scheme, scheme, options), nil
}

func decodeFile(decoder runtime.Decoder, path string) ([]runtime.Object, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()

	var objects []runtime.Object
	documents := yaml.NewYAMLReader(bufio.NewReader(file))
	for {
		document, err := documents.Read()
		if errors.Is(err, io.EOF) {
			return objects, nil
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		object, _, err := decoder.Decode(document, nil, nil)
		if err != nil {
			return nil, fmt.Errorf("%s: document %d: %w", path, len(objects)+1, err)
		}
		objects = append(objects, object)
	}
}

func run(paths []string) error {
	if len(paths) == 0 {
		return errors.New(usage)
	}
	if paths[0] == "--chart" {
		return render(paths[1:])
	}
	decoder, err := strictDecoder()
	if err != nil {
		return err
	}
	var all []runtime.Object
	for _, path := range paths {
		objects, err := decodeFile(decoder, path)
		if err != nil {
			return err
		}
		all = append(all, objects...)
	}
	return json.NewEncoder(os.Stdout).Encode(all)
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
