apiVersion: v2
name: tenure
description: The voters of Tenure, a replicated service for leases, locks and leader election
type: application
version: 0.16.0
appVersion: 0.16.0
kubeVersion: ">=1.29.0-0"
