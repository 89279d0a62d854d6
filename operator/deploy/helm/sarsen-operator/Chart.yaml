apiVersion: v2
name: sarsen-operator
description: Runs Sarsen, a replicated time-series database for Prometheus metrics. Lost nodes and volumes are replaced automatically.
type: application
version: 0.5.0
appVersion: 0.5.0
home: https://sarsen.dev
kubeVersion: ">=1.31.0-0"
