local helper = require "spec.support.helper"
local json = require "mycorrizal.json"

describe("the Compose file", function()
  it("is valid, names the image that the manual builds, and has a valid node configuration", function()
    local ran = helper.run_program { "build/docker-compose/bin/docker-compose", "-f", "scripts/deploy/compose.yaml",
      "config", "--format", "json" }
    assert.same({ 0, "" }, { ran.status, ran.err })
    local project = assert(json.decode(ran.out))
    local manual <close> = assert(io.open "docs/containers.md")
    assert.equal(manual:read("a"):match "docker build [^\n]*%-t (%S+)", project.services.n1.image)
    local checked = helper.run { "check", "--config", project.configs.node.file }
    assert.equal(0, checked.status, checked.err)
  end)
end)
