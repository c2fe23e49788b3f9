-- Catches: an invalid command line that one program treats as a failure and the other as a usage error, or that is
-- rejected without a suggestion.

local helper = require "spec.support.helper"

describe("an invalid invocation", function()
  local CASES <const> = {
    mycorrizal = {
      ["mycorrizal: unknown command rnu: did you mean run? (see mycorrizal --help)"] = { "rnu" },
      ["mycorrizal: unknown option --versoin: did you mean --version? (see mycorrizal --help)"] = { "--versoin" },
      ["mycorrizal backup: unknown command lst: did you mean list? (see mycorrizal backup --help)"] =
        { "backup", "lst" },
      ["mycorrizal backup: a subcommand is required (see mycorrizal backup --help)"] = { "backup" },
      ["mycorrizal run: unknown option --lissten: did you mean --listen? (see mycorrizal run --help)"] =
        { "run", "--lissten", ":0" },
      ["mycorrizal check: the required option --config FILE.lua is missing (see mycorrizal check --help)"] =
        { "check" },
      ["mycorrizal: unknown command rnu: did you mean run? (see mycorrizal --help) "] = { "help", "rnu" },
    },
    pulse = {
      ["pulse: unknown command scna: did you mean scan? (see pulse --help)"] = { "scna" },
      ["pulse: unknown option --versoin: did you mean --version? (see pulse --help)"] = { "--versoin" },
      ["pulse cron: unknown command lst: did you mean list? (see pulse cron --help)"] = { "cron", "lst" },
      ["pulse cron: a subcommand is required (see pulse cron --help)"] = { "cron" },
      ["pulse put: unknown option --tll: did you mean --ttl? (see pulse put --help)"] =
        { "put", "carts", "k", "v", "--tll", "3" },
      ["pulse put: KEY is missing (see pulse put --help)"] = { "put", "carts" },
      ["pulse: unknown command scna: did you mean scan? (see pulse --help) "] = { "help", "scna" },
    },
  }

  it("of pulse, in which PULSE_TOKEN holds a token instead of a file's path, does not print the token", function()
    local ran = helper.run_program { "env", "PULSE_TOKEN=the-secret", helper.build .. "/bin/pulse", "status" }
    assert.matches("PULSE_TOKEN must name a file", ran.err)
    assert.is_nil(ran.err:find "the%-secret")
  end)

  for program, cases in pairs(CASES) do
    it("of " .. program .. " exits with 2 and a helpful message", function()
      for expected, words in pairs(cases) do
        local ran = helper.run_program({ ("%s/bin/%s"):format(helper.build, program), table.unpack(words) })
        assert.same({ out = "", err = expected:gsub(" $", "") .. "\n", status = 2 }, ran)
      end
    end)
  end
end)

describe("the --help output", function()
  it("separates each command of mycorrizal from its description, within 80 columns", function()
    local rows <const> = helper.run({ "--help" }).out:match("\n\n(.-)\n\n")
    assert.matches("\n  daemon uninstall  remove the daemon's service", rows, 1, true)
    for row in rows:gmatch("[^\n]+") do
      assert.matches("^  %l[%l ]*%l  +%l", row)
      assert.is_true(utf8.len(row) < 80, row)
    end
  end)

  it("describes every argument of every command of pulse", function()
    local undescribed = {}
    for _, definition in ipairs(require("mycorrizal.command").all()) do
      for _, row in ipairs(require("mycorrizal.command.help").argument_rows(definition)) do
        if not row[2] then undescribed[#undescribed + 1] = definition.name .. " " .. row[1] end
      end
    end
    assert.same({}, undescribed)
  end)

  it("is available without a node for the commands and command groups of both programs", function()
    local function said(program, ...)
      local ran = helper.run_program({ ("%s/bin/%s"):format(helper.build, program), ... })
      assert.same({ 0, "" }, { ran.status, ran.err })
      return ran.out
    end
    for program, lines in pairs {
      pulse = { "put", "cron", "cron add", "jobs", "jobs push" },
      mycorrizal = { "run", "backup", "backup list" },
    } do
      for _, line in ipairs(lines) do
        local first, second = line:match("^(%S+) ?(%S*)$")
        second = second ~= "" and second or nil
        local by_help = said(program, "help", first, second)
        assert.matches("^usage: " .. program .. " " .. line, by_help)
        assert.equal(by_help, second and said(program, first, second, "--help") or said(program, first, "--help"))
      end
      assert.equal(said(program, "--help"), said(program, "help"))
    end
  end)
end)
