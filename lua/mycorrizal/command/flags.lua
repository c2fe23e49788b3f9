--- Options that many commands take.
return {
  json = { false, "Print JSON." },
  ["if-version"] = {
    "N", "Make the change only if the current version is N. With 0, the change is made only if the object does not "
      .. "exist yet.",
    integer = true,
  },
  fence = {
    "NAME:EPOCH", "Fencing token. NAME is an election or lock. The operation is rejected if the cluster has seen a "
      .. "newer epoch for NAME.", fence = true,
  },
  first = { "DAEMON", "Daemon that runs the new version first (the canary). The other daemons are updated only after "
    .. "the version works there." },
  at_once = { false, "Deploy to all daemons immediately, without testing on one daemon first." },
}
