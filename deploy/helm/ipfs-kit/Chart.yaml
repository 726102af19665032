apiVersion: v2
name: ipfs-kit
description: A cluster of ipfs-kit masters and workers
type: application
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.30.0-0"
