local pages <const> = require "spec.support.markdown_page"

--- Runs the code blocks of a guide, apart from those under the heading whose result the caller has already built.
return function(reader, path, build_heading)
  local page <const> = pages.read(path)
  for _, block in ipairs(page.blocks) do
    if block.heading ~= build_heading then
      local message, line = reader:run(block, page)
      if message then error(("%s:%d: %s"):format(path, line, message), 0) end
    end
  end
end
