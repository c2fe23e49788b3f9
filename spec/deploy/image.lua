-- Runs docs/containers.md on the image that `scripts/interop deploy` has built and mounted.

local readers = require "spec.support.manual_reader"
local run_guide = require "spec.deploy.guide"
local uv = require "luv"

describe("the image", function()
  local reader

  before_each(function() reader = readers.new(uv.cwd() .. "/spec/deploy") end) -- Puts bin/docker in PATH.
  after_each(function() reader:close() end)

  it("works as its guide shows", function() run_guide(reader, "docs/containers.md", "building-the-image") end)

  it("is unhealthy without a quorum", function()
    local _, out, err, failed = reader:type [[
      export COMPOSE_FILE=scripts/deploy/compose.yaml
      docker compose up -d --wait
      docker compose kill n2 n3
      until docker inspect -f '{{.State.Health.Status}}' n1 | grep unhealthy; do sleep 0.2; done]]
    assert.is_nil(failed, err)
    assert.equal("unhealthy\n", out)
  end)
end)
