-- Checks that scripts/reference and the tools of scripts/docs detect missing, stale or broken documentation. Each test
-- introduces an error into a copy of the source tree.

local dialect <const> = require "scripts.manual.dialect"
local helper <const> = require "spec.support.helper"
local source <const> = require "scripts.manual.source"

describe("the documentation tools", function()
  local tree, originals

  local function run(...)
    return helper.run_program { "/bin/sh", "-c", 'cd "$0" && exec "$@"', tree, ... }
  end

  local function edit(path, pattern, replacement)
    path = tree .. "/" .. path
    originals[path] = originals[path] or source.read(path)
    local text, count = source.read(path):gsub(pattern, replacement, 1)
    assert.equal(1, count)
    source.write(path, text)
  end

  local function assert_fails(result, ...)
    assert.equal(1, result.status)
    for _, message in ipairs { ... } do assert.matches(message, result.err, 1, true) end
  end

  setup(function()
    tree = helper.new_folder()
    source.run("cp", "-R", "README.md", "LICENSE", "cmake", "docs", "lua", "modules", "pulse", "runtime", "scripts",
      tree)
    local generated <const> = run("scripts/reference")
    assert.equal(0, generated.status, generated.err)
  end)
  teardown(function() helper.remove(tree) end)
  before_each(function() originals = {} end)
  after_each(function()
    for path, text in pairs(originals) do source.write(path, text) end
  end)

  it("accept an API reference that was just generated", function()
    assert.equal(0, run("scripts/reference", "--check").status)
  end)

  it("report a stale reference page with --check, and do not rewrite it", function()
    edit("runtime/include/mycorrizal.h", "Major version", "First part of the version")
    assert_fails(run("scripts/reference", "--check"), "docs/reference/c-api.md: the file is stale")
    assert.is_nil(source.read(tree .. "/docs/reference/c-api.md"):find("First part of the version", 1, true))
  end)

  it("report each public name that has no reference entry or no description", function()
    edit("runtime/test/symbols.txt", "\nmyco_put\n", "%0myco_undeclared\n")
    edit("runtime/include/mycorrizal.h", "myco_version%(void%);\n", "%0MYCO_API int myco_bare(void);\n")
    edit("runtime/include/mycorrizal.h", "struct myco_err {\n", "%0    int bare;\n")
    edit("runtime/include/mycorrizal.h", "X%(EINVAL, 1,", 'X(EBARE, 99, "bare") %0')
    edit("runtime/core/common/event_log.h", "X%(MEMBER_DEAD,", 'X(BARE, "bare.event", INFO, "", NONE) %0')
    edit("runtime/base/metric.h", "X%(PEERS_CONNECTED,", 'X(BARE, "mycorrizal_bare", GAUGE, "") %0')
    edit("modules/control/init.lua", '  server:route%("GET", "/",', '  server:route("GET", "/bare", print)\n%0')
    edit("pulse/colors.lua", "NO_COLOR\"", "BARE_VARIABLE\"")
    assert_fails(run("scripts/reference", "--check"),
      "the exported function myco_undeclared has no entry", "myco_bare has no description",
      "bare of struct myco_err has no description", "EBARE has no description", "bare.event has no description",
      "mycorrizal_bare has no description", "the route /bare of the module control has no entry",
      "the variable BARE_VARIABLE has no entry")
  end)

  it("report a broken link to a source file, and a page that the table of contents omits", function()
    edit("docs/c.md", "\n", "\n[gone](../runtime/gone.h)\n")
    edit("docs/README.md", "\n| %[[^\n]*%(limits%.md%)[^\n]*", "")
    assert_fails(run("lua5.4", "scripts/manual/stage.lua", "staged"),
      "docs/c.md: the link to ../runtime/gone.h is broken", "docs/limits.md: add this page")
  end)

  it("report broken anchors, missing images and files from other hosts in the built site", function()
    source.write(tree .. "/site/b.html", '<h1 id="there">')
    source.write(tree .. "/site/sub/a.html", '<a href="../b.html#there"><a href="../b.html#gone"><img src="gone.png">'
      .. '<script src="https://example.invalid/a.js"></script><a href="https://example.invalid/">')
    local result <const> = run("lua5.4", "scripts/manual/links.lua", "site")
    assert_fails(result, "#gone names a heading that does not exist", "gone.png does not exist",
      "a.js is loaded from another host")
    assert.matches("5 links, 3 problems", result.out)
  end)

  it("convert lists, tables and links for MkDocs, and leave code unchanged", function()
    local page <const> = "Text:\n- [a](x)\n  - `[b](y)`\n\n| `a\\|b` |\n\n```text\n- [c](z)\n```\n"
    assert.equal("Text:\n\n- [a](X)\n\n    - `[b](y)`\n\n| `a|b` |\n\n```text\n- [c](z)\n```\n",
      dialect.convert(page, string.upper))
  end)

  it("remove the hidden <!--check--> and <!--no-promise--> test markers from a page", function()
    assert.equal("A.\n\n| B. |\n",
      dialect.convert("A.<!--no-promise:link-->\n\n| B.<!--check:c/b#b--> |\n", string.upper))
  end)
end)
