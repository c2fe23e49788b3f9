-- The modules of the nodes in compose.yaml.
return {
  modules = {
    { "redis", listen = "0.0.0.0:6379" },
  },
}
