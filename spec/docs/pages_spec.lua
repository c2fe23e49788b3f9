-- Runs every code block of every page (README.md, all of docs/, */README.md) in order, as a reader would. Each page
-- gets its own directory, shell and pulse session. This catches commands, functions, flags and output that a page shows
-- incorrectly. `scripts/spec docs/data.md` runs one page.
--
--   ```sh       Runs in the shell. No command may fail.
--   ```console  Lines that start with `$ ` run in the shell, and the lines below them are the expected output.
--               Whitespace, times, IDs, epochs and durations may differ. `…` matches any text, or any number of lines
--               if it is alone on its line. Without expected output, the command only has to succeed. Lines that start
--               with `NAME> ` are the command's input.
--   ```lua      Runs in pulse, on the node that $PULSE_CONNECT names. A result of nil and a message is a failure.
--               `--> 42` at the end of a line is the expected first result.
--   ```c        A program is compiled and run. A snippet is compiled inside the page's `around` block: the code above
--               its `…` line replaces the first placeholder, and the code below it replaces the second.
--   ```text     Is not run. Use it for plain diagrams and excerpts.
--   ```mermaid  Is not run. GitHub and the site of scripts/docs draw it as a diagram.
--
-- All C and C++ is compiled with -Wall -Wextra -Werror, including files that a page compiles with its own command.
--
-- A comment on the line before a block changes how the block is handled:
--
--   <!-- file: web.c -->          Writes the block, in any language, to this file. A later block must use the file.
--   <!-- around -->               The C code around the page's snippets, with two `…` placeholder lines.
--   <!-- differs: n[123] -->      A Lua pattern for output that may differ between runs.
--   <!-- elsewhere: reason -->    The block cannot run here. All pages together may have ten of these.
--   <!-- as: docs/install.md -->  Each line also occurs in that page, and is run there.
--
-- A comment before the title applies to the page:
--
--   <!-- after: first-steps.md#three-nodes -->   Runs that section's blocks first. The path is relative to the page.
--   <!-- elsewhere: reason -->                   No block of the page can run here. This counts as one of the ten.
--   <!-- spec: spec/deploy/image.lua -->         That spec runs the page, which needs more than an installation.
--
-- A page states once, at its top, where its examples run. Blocks see the installed library and the directories
-- scripts/, lua/, modules/ and runtime/. The shell has an isolated network, so addresses and ports work as printed.

local helper = require "spec.support.helper"
local pages = require "spec.support.markdown_page"
local readers = require "spec.support.manual_reader"

-- The pages named on the command line of scripts/spec, or all pages.
local function chosen_pages()
  local paths = {}
  for path in (os.getenv("SPEC_PAGES") or ""):gmatch("%S+") do paths[#paths + 1] = path end
  return #paths > 0 and paths or pages.all()
end

-- Returns the code blocks of the section that the page's `after` marker names.
local function blocks_before(page)
  local name, heading = (page.marks.after or ""):match("^(.*)#(.*)$")
  if not name then return {} end
  local blocks, found = pages.read(page.path:gsub("[^/]*$", "", 1) .. name), {}
  for _, block in ipairs(blocks.blocks) do
    if block.heading == heading then found[#found + 1] = block end
  end
  return #found > 0 and found or error(("%s: there is no block in %s"):format(page.path, page.marks.after))
end

-- Returns whether a later block, or another `file` block, mentions the file that block `at` writes, or its directory.
local function is_used(page, at)
  local name = page.blocks[at].marks.file
  for other, block in ipairs(page.blocks) do
    local may = other > at or block.marks.file
    if other ~= at and may and block.text:find(name:match("^[^/]+"), 1, true) then return true end
  end
  return false
end

-- Returns the first line of `block` that is in no code block of the page at `path`, or nil if there is none.
local function find_other(block, path)
  local lines = {}
  for _, there in ipairs(pages.read(path).blocks) do
    for line in there.text:gmatch("[^\n]+") do lines[line] = true end
  end
  for line in block.text:gmatch("[^\n]+") do
    if not lines[line] then return line end
  end
end

local prefix
local why_not = readers.why_not()

teardown(function()
  if prefix then helper.remove(prefix) end
end)

for _, path in ipairs(chosen_pages()) do
  local page = pages.read(path)

  describe(path, function()
    local reader
    randomize(false) -- A page's blocks must run in order.

    setup(function()
      if why_not or not pages.has_tests(path) then return end
      if not prefix then
        prefix = helper.new_folder()
        readers.install(prefix)
      end
      reader = readers.new(prefix)
      for _, block in ipairs(blocks_before(page)) do
        local message, line = reader:run(block, page)
        assert(not message, ("%s: %s, line %s: %s"):format(path, page.marks.after, line, message))
      end
    end)

    teardown(function()
      if reader then reader:close() end
    end)

    for at, block in ipairs(page.blocks) do
      if pages.is_test(page, block) then
        it(("has a working example at line %d (%s)"):format(block.line, block.language), function()
          if block.marks.file then assert(is_used(page, at), "nothing on the page uses " .. block.marks.file) end
          if block.marks.as then return assert.is_nil(find_other(block, block.marks.as)) end
          if why_not then return pending(why_not) end
          local message, line = reader:run(block, page)
          if message then error(("%s:%d: %s"):format(path, line, message), 0) end
        end)
      end
    end
  end)
end
