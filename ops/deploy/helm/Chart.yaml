apiVersion: v2
name: pairdb
description: A key-value store with coordinators and storage nodes
version: 0.8.0
appVersion: "0.8.0"
# preStop hooks that sleep.
kubeVersion: ">=1.30.0-0"
