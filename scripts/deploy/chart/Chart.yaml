apiVersion: v2
name: mycorrizal
description: A Mycorrizal cluster, and daemons that collect container logs
# scripts/reference copies both versions from mycorrizal.h.
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.27.0-0"
