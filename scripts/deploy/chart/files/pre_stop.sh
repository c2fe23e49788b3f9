#!/usr/bin/env bash
# The preStop hook: pre_stop.sh DELAY_SECONDS DRAIN_SECONDS
# If the hook fails, Kubernetes reports the event FailedPreStopHook, and the node hands its data over after SIGTERM.
set -euo pipefail

stopping=$(pulse /etc/mycorrizal/announce_stop.lua "$1")
if [ "$stopping" = some ] && [ "$2" -gt 0 ]; then exec timeout "$2" pulse drain "$POD_NAME"; fi
