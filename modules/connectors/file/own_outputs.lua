-- Keeps a file source from reading its own workflow's output, which would loop forever. The source skips the files of a
-- destination with a fixed path. If the path is a template, output cannot be recognised by name, so the destination
-- instead rejects any record whose file the source would read.

local file <const> = require "mycorrizal.io.file"
local glob <const> = require "mycorrizal.glob"
local output_paths <const> = require "connectors.file.output_paths"
local paths <const> = require "mycorrizal.io.path"
local relative_path <const> = require "mycorrizal.connector.relative_path"

local M <const> = {}

local LINK_DEPTH_MAX <const> = 40

local fold <const> = paths.fold_case

-- Returns a path without symbolic links. Neither the path nor the target of a link needs to exist.
local function resolve(path, depth)
  local real_path <const> = file.real_path(path == "" and "/" or path)
  if real_path then return (real_path:gsub("/$", "")) end
  local parent_dir <const>, name = path:match "^(.*)/([^/]*)$"
  if not parent_dir then return path end
  local link_target <const> = (depth or 0) < LINK_DEPTH_MAX and file.link_target(path)
  if link_target then return resolve(relative_path(link_target, { base = parent_dir }), (depth or 0) + 1) end
  return resolve(parent_dir, depth) .. ((name == "" or name == ".") and "" or "/" .. name)
end

local function linked_file_steps(context)
  local file_steps <const> = {}
  for _, step in ipairs(context.linked and context.linked() or {}) do
    if step.kind == "file" then file_steps[#file_steps + 1] = step end
  end
  return file_steps
end

--- Returns a function that tells a source whether a resolved path is a file to which its own workflow writes.
---@param patterns string[] absolute
---@param context table
---@return (fun(path: string): boolean)?
---@return string? message The error if the source names an output directly, not through a pattern.
function M.new_output_matcher(patterns, context)
  local outputs <const> = {}
  for _, step in ipairs(linked_file_steps(context)) do
    if not step.options.template then
      local path <const> = relative_path(step.options.path, context)
      local directory <const>, name = path:match "^(.*)/([^/]*)$"
      local output <const> = {
        step = step.name, real = fold(resolve(path)), named = fold(resolve(directory) .. "/" .. name),
      }
      outputs[#outputs + 1] = output
      for _, pattern in ipairs(patterns) do
        if fold(resolve(pattern)) == output.real then
          return nil, ("%s is also the output of step %s, so the workflow would read its own records forever. Write "
            .. "to another file"):format(pattern, step.name)
        end
      end
    end
  end
  return function(path)
    for _, output in ipairs(outputs) do
      if fold(path) == output.real or output_paths.is_derived_from(fold(path), output.named) then
        if not output.is_logged then
          context.log("info", ("skipping %s, because step %s of this workflow writes it"):format(path, output.step))
        end
        output.is_logged = true
        return true
      end
    end
    return false
  end
end

local function is_excluded(step, path, context)
  for _, pattern in ipairs(step.options.exclude or {}) do
    local full_pattern <const> = paths.name(pattern) ~= pattern and relative_path(pattern, context) or pattern
    local matches_path <const> = glob.path_matcher(full_pattern:gsub("/%.%f[/]", ""):gsub("/%*%*$", "/**/*"), paths)
    if matches_path((path:gsub("/%.%f[/]", ""))) then return true end
  end
  return false
end

-- Returns a function that tells whether a source's glob pattern matches a resolved path, directly or through links.
local function new_path_matcher(step, pattern, context)
  local glob_root <const>, link_targets <const> = glob.base_directory(pattern):gsub("/$", ""), {}
  local real_root <const> = resolve(glob_root) .. "/"
  local matches <const> = glob.path_matcher(pattern:sub(#glob_root + 1), paths)
  for _, path in ipairs(glob.find(file, pattern)) do
    local real_path <const> = resolve(path)
    if real_path ~= real_root .. path:sub(#glob_root + 2) and not is_excluded(step, path, context) then
      link_targets[real_path] = true
    end
  end
  local literal_path <const> = resolve(pattern)
  return function(path)
    if link_targets[path] or path == literal_path then return true end
    local path_in_root <const> = path:sub(1, #real_root) == real_root and path:sub(#real_root)
    return path_in_root and matches(path_in_root) and not is_excluded(step, glob_root .. path_in_root, context)
  end
end

--- Returns a function that checks a templated output path: it returns an error if the workflow's source would read it.
---@param options table
---@param context table
---@return fun(path: string): string?
function M.new_feedback_check(options, context)
  local input_matchers <const> = {}
  for _, step in ipairs(linked_file_steps(context)) do
    for _, pattern in ipairs(step.options.path) do
      for _, expanded in ipairs(glob.expand(relative_path(pattern, context))) do
        input_matchers[#input_matchers + 1] = { step = step.name, matches = new_path_matcher(step, expanded, context) }
      end
    end
  end
  local rotates_output <const> = options.whole or options.size > 0 or options.every > 0
  return function(path)
    if not input_matchers[1] then return nil end
    local real_path <const> = resolve(path)
    local dated_path <const> = rotates_output and resolve(output_paths.dated_path(path, os.time()))
    for _, input in ipairs(input_matchers) do
      if input.matches(real_path) or dated_path and input.matches(dated_path) then
        return ("step %s would read the output %s of its own workflow, in an endless loop. Write to another directory, "
          .. "or set `exclude` in that step"):format(input.step, path)
      end
    end
  end
end

return M
