apiVersion: v2
name: swimlet
description: Notices dead Kubernetes nodes through their peers
type: application
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.30.0-0"
home: https://repository.example/swimlet
