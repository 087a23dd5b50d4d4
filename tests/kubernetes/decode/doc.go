// Command decode reads Kubernetes manifests strictly, with Kubernetes' own API types, and prints
// their objects as one JSON array. A field that is unknown, repeated, in the wrong case or of the
// wrong type is an error, as it is for "kubectl apply --validate=strict".
//
// The code is behind the build tag "kubernetes", since those types take long to compile.
package main
