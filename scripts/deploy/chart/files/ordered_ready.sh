#!/usr/bin/env bash
# The readiness probe for the policy OrderedReady: ordered_ready.sh HEADLESS_SERVICE
# Kubernetes starts a pod only when the earlier ones are ready, but a node needs its peers to become ready.
# An earlier pod therefore also passes while the last of the pods that bootstrap the cluster does not exist.
set -euo pipefail

exec 3<>/dev/tcp/127.0.0.1/7948
printf 'GET /ready HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n' >&3
read -r _ status _ <&3
if [ "$status" = 200 ]; then exit; fi
last=$(($(</etc/mycorrizal/founders) - 1))
[ "${POD_NAME##*-}" -lt "$last" ] && getent ahosts "$1." && ! getent ahosts "${POD_NAME%-*}-$last.$1."
