-- Routes a batch from its source through the tree of steps. Consecutive transforms are compiled into one list for the
-- record engine. At a fork, each branch but the last gets a copy of the batch. An edge is one path to a destination, so
-- a destination that is reached through two branches has two edges.

local aggregating_step <const> = require "mycorrizal.workflow.engine.aggregating_step"
local change_fields <const> = require "mycorrizal.workflow.engine.change_fields"
local change_guards <const> = require "mycorrizal.workflow.engine.change_guards"
local destination_writer <const> = require "mycorrizal.workflow.engine.destination_writer"
local external_step <const> = require "mycorrizal.workflow.engine.external_step"
local replica_edge <const> = require "mycorrizal.workflow.engine.replica_edge"
local schema_flow <const> = require "mycorrizal.workflow.engine.schema_flow"
local shared_destination <const> = require "mycorrizal.workflow.engine.shared_destination"

local M <const> = {}

---@class myco.workflow.node A node of the routing tree.
---@field steps any? The compiled steps.
---@field external myco.workflow.external_step? Set if the node is a single step that runs outside the record engine.
---@field changes myco.workflow.change_guards? Keeps change records correct around the first step.
---@field names string[] The names of the steps.
---@field is_source boolean?
---@field edge myco.workflow.edge?
---@field next myco.workflow.node[]

-- Returns whether this step and its only successor are native, so that the record engine can run them in one call.
local function can_fuse_with_next_step(step)
  local successor = step.next[1]
  if #step.next ~= 1 or successor.role ~= "transform" or #successor.after ~= 1 then return false end
  return external_step.is_native(step) and external_step.is_native(successor)
end

-- Returns the longest unbranched sequence of steps, starting at `step`, that the record engine can run together.
local function collect_step_sequence(step)
  local step_sequence = { step }
  while can_fuse_with_next_step(step) and not change_guards.needs_output(step)
    and not change_guards.is_needed(step.next[1]) do
    step = step.next[1]
    step_sequence[#step_sequence + 1] = step
  end
  return step_sequence
end

local function compile_step_sequence(run, steps)
  local cached_steps = run.compiled[steps[1]]
  if cached_steps then return cached_steps end
  if external_step.is_external(steps[1]) then
    local external_transform, name = external_step.new(run, steps[1]), steps[1].name
    run.compiled[steps[1]] = {
      external = external_transform, steps = external_transform, names = { [0] = name, name },
      changes = change_guards.new(run, steps[1]),
    }
    return run.compiled[steps[1]]
  end
  local step_specs, names = {}, {}
  for i, step in ipairs(steps) do
    names[i] = step.name
    step_specs[i] = change_fields.to_engine_step(step)
  end
  local compiled_steps, message, code = run.engine:steps(step_specs)
  if not compiled_steps then return nil, message, code end
  run.compiled[steps[1]] = { steps = compiled_steps, names = names, changes = change_guards.new(run, steps[1]) }
  return run.compiled[steps[1]]
end

-- Returns a copy of a list of steps with further steps at its end.
local function extended(route, steps) return table.move(steps, 1, #steps, #route + 1, { table.unpack(route) }) end

local function add_destination_edge(run, step, path)
  local id = aggregating_step.count_input_paths(step) > 1 and ("%s<%s"):format(step.name, path) or step.name
  local edge = destination_writer.new(run, id, step)
  if step.side.one_writer and id ~= step.name then shared_destination.attach_edge(edge) end
  run.edges[#run.edges + 1] = edge
  return edge
end

-- Builds the node of a destination, which first converts the values to the types of the workflow's `schema`.
local function build_destination_node(run, step, path, route)
  local node <const> = { edge = add_destination_edge(run, step, path), next = {}, names = {} }
  node.edge.schema_flow = schema_flow.new(route, not step.origin and run.plan.schema or nil)
  node.edge.replica = replica_edge.new(node.edge, route)
  local cast_step <const> = node.edge.schema_flow:cast_step()
  if not cast_step then return node end
  local cast <const>, message, code = run.engine:steps { cast_step }
  if not cast then return nil, "schema: " .. message, code end
  node.steps, node.names = cast, { step.name }
  return node
end

local build_route_node

-- Builds the subtrees that follow the steps of `route`. Destinations come first, as they rarely modify the batch.
local function build_child_route_nodes(run, path, route)
  local step <const>, child_nodes <const> = route[#route], {}
  -- Positions are stored under the path, which names only the last of the steps that can be fused.
  if step.role ~= "transform" or not can_fuse_with_next_step(step) then path = ("%s.%s"):format(path, step.name) end
  for _, role in ipairs { "destination", "transform" } do
    for _, successor in ipairs(step.next) do
      if successor.role == role then
        local node, message, code = build_route_node(run, successor, path, route)
        if not node then return nil, message, code end
        child_nodes[#child_nodes + 1] = node
      end
    end
  end
  return child_nodes
end

function build_route_node(run, step, path, route)
  if aggregating_step.is_aggregating(step) then step = aggregating_step.as_destination(step) end
  if step.role == "destination" then return build_destination_node(run, step, path, route) end
  local step_sequence = collect_step_sequence(step)
  local compiled, message, code = compile_step_sequence(run, step_sequence)
  if not compiled then return nil, message, code end
  local children
  children, message, code = build_child_route_nodes(run, path, extended(route, step_sequence))
  if not children then return nil, message, code end
  return {
    steps = compiled.steps, external = compiled.external, changes = compiled.changes, names = compiled.names,
    next = children,
  }
end

--- Builds the routing tree of a source.
---@param run table
---@param source myco.workflow.step
---@return myco.workflow.node?
---@return string? message
---@return string? code
function M.build_tree(run, source)
  local children, message, code = build_child_route_nodes(run, "", { source })
  if not children then return nil, message, code end
  return { is_source = true, next = children, names = { [0] = source.name } }
end

--- Calls fn(edge) for each edge, which is one path to a destination, in a routing tree.
---@param node myco.workflow.node
---@param fn fun(edge: myco.workflow.edge)
function M.each_edge(node, fn)
  if node.edge then fn(node.edge) end
  for _, child in ipairs(node.next) do M.each_edge(child, fn) end
end

local NO_FAILURES <const> = {}

-- Returns the batch's failures beyond the first `known_count`, labelled with their step's name, and the total count.
local function unreported_failures(node, batch, known_count)
  local failures = batch:failures()
  if #failures == known_count then return NO_FAILURES, known_count end
  local added_failures = table.move(failures, known_count + 1, #failures, 1, {})
  for _, failure in ipairs(added_failures) do failure.step = node.names[failure.step] end
  return added_failures, #failures
end

-- Runs the steps one at a time, to sample the records after each. Returns the cursor that tracks the sampled records.
local function run_steps_with_sampling(node, batch, samples, sample_cursor)
  for i, name in ipairs(node.names) do
    node.steps:run(batch, i, i)
    sample_cursor = samples:after_step(sample_cursor, name, batch)
  end
  return sample_cursor
end

-- Runs the steps of one node of the routing tree. Returns true, and the new sampling cursor if the batch is sampled.
local function run_steps(node, batch, range, sample_cursor)
  local samples <const> = range.samples
  if node.external then
    local ok, message, code = node.external:transform_batch(batch)
    if not ok then return nil, message, code end
    range.split_lines = node.external:add_split_lines(range.split_lines)
    return true, sample_cursor and samples:after_step(sample_cursor, node.names[1], batch)
  elseif sample_cursor then
    return true, run_steps_with_sampling(node, batch, samples, sample_cursor)
  end
  for i, name in ipairs(range.substitutes and node.names or {}) do
    local substitute <const> = range.substitutes[name]
    if substitute then substitute:run(batch) elseif substitute == nil then node.steps:run(batch, i, i) end
  end
  if not range.substitutes then node.steps:run(batch) end
  return true
end

--- Closes the run's transforms that use external resources, such as a database or another program.
---@param run table
function M.close(run)
  for _, compiled in pairs(run.compiled) do
    if compiled.external then compiled.external:close() end
  end
end

--- Sends a batch through a routing tree. Failed records go to store_failures() before the rest of the batch is written.
---@param node myco.workflow.node
---@param batch any
---@param range { part: string, from: table?, to: table, identity: string, only: table?,
--- samples: myco.workflow.samples?, place: string?, substitutes: table? } `substitutes` has, by the name of a step,
--- the steps to run instead, or false to omit it.
---@param store_failures fun(failures: table[]): true?, string?, string?
---@param known_count integer? The number of the batch's failures that are already stored.
---@param sample_cursor myco.workflow.sample_cursor? The sampling cursor, if the batch is being sampled.
---@return true?
---@return string? message
---@return string? code
function M.route_batch(node, batch, range, store_failures, known_count, sample_cursor)
  local ok, message, code = true, nil, nil
  if node.is_source then batch:save_originals() end -- A failed record is retried from here.
  local sequels
  if node.changes then sequels, message, code = node.changes:prepare(batch, range) end
  if message then return nil, message, code end
  if node.steps then
    ok, message, code = run_steps(node, batch, range, sample_cursor)
    if not ok then return nil, message, code end
    sample_cursor = message
  end
  if sequels then
    ok, message, code = node.changes:finish(batch, range, sequels, node.external and node.external:new_rows())
  end
  if not ok then return nil, message, code end
  local failures
  failures, known_count = unreported_failures(node, batch, known_count or 0)
  if #failures > 0 then ok, message, code = store_failures(failures) end
  if not ok then return nil, message, code end
  if node.edge then
    ok, message, code = node.edge:write(batch, range, store_failures)
    if not ok then return nil, message, code end
    batch:keep_failures(known_count) -- The other destinations still receive what this one has rejected.
  end
  for i, child in ipairs(node.next) do
    local branch_batch = child.steps and i < #node.next and batch:copy() or batch
    ok, message, code = M.route_batch(child, branch_batch, range, store_failures, known_count, sample_cursor)
    if not ok then return nil, message, code end
  end
  return true
end

return M
