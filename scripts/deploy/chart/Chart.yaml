apiVersion: v2
name: mycorrizal
description: A Mycorrizal cluster, and daemons that collect container logs
version: 0.1.0
appVersion: 0.1.0
kubeVersion: ">=1.27.0-0"
