-- The tiers of the test suite. A test runs in the default tier unless a long group lists it. scripts/suite/groups.lua
-- documents the fields, and `scripts/test --help` the names of tests. To find slow tests, sort build/test/times.txt.
-- To measure a duration, run the group on a new machine after the default tier: scripts/test prints it. The figures are
-- rounded up to half a minute. The machine's speed and load can change them by a factor of two.
-- gates.lua says which groups CI runs.

local DIRECTORY <const> = debug.getinfo(1, "S").source:match "^@(.-)[^/]*$"

---@type suite.group[]
local groups <const> = {
  {
    name = "default", minutes = 18, about = "What scripts/test runs without arguments, if the compiler cache is filled",
    tests = [[
      sim:--seed,7,--nodes,3,--seconds,20,--all-faults,--twice
      sim:--seed,22,--nodes,5,--seconds,20,--all-faults sim:--seed,5005,--nodes,3,--seconds,20,--disk-faults
      sim:--seed,9005,--nodes,9,--seconds,20,--topology,cohort-stars sim:--scale,--nodes,64,--seconds,30
      sim:--seed,3,--nodes,3,--seconds,15,--starved,95,--no-restore
      sim:--timed,--seed,1,--seeds,4,--kills,15,--all-faults sim:--object,--seed,2,--seeds,3,--seconds,15
      sim:--stores,--seed,5,--nodes,5 sim:--moves,--seed,1,--seeds,6,--kills,12 sim:--restarts,--seed,30
      sim:--seed,5,--nodes,5,--seconds,10,--latency,--no-lua
      sim:--seed,6,--nodes,3,--seconds,15,--reshard,--all-faults]],
    is_default = true,
  },
  -- These parts of the default tier have more inputs than the rest, so their results are recorded separately.
  {
    name = "default-checks", is_default = true, about = "The quick static checks, and the tests of the test suite",
    reads = "spec/",
    tests = [[
      check:format check:lua check:shell check:page spec/unit/gates_spec.lua
      spec/unit/recorded_results_spec.lua spec/unit/suite_spec.lua]],
  },
  {
    name = "default-manual", is_default = true, about = "The first pages of the manual, and what is compared with it",
    reads = "*",
    tests = [[
      docs/first-steps.md docs/c.md docs/lua.md docs/data.md docs/policies.md docs/testing.md docs:*
      check:house c/manual
      spec/docs/api_spec.lua spec/docs/elsewhere_spec.lua spec/docs/promises_spec.lua spec/docs/troubleshooting_spec.lua
      spec/deploy/compose_spec.lua spec/modules/connectors_spec.lua spec/modules/contract_spec.lua
      spec/modules/redis_spec.lua spec/modules/transforms_spec.lua]],
  },
  {
    name = "narrowing", minutes = 2.5, about = "Implicit narrowing of 64-bit values in C, and go vet",
    tests = "check:narrowing check:go",
  },
  {
    name = "tidy", minutes = 5.5, about = "The C sources under clang-tidy",
    tests = "check:tidy",
  },
  {
    name = "types", minutes = 5, about = "The types of the Lua sources",
    tests = "check:types",
  },
  {
    name = "analysis", minutes = 6, about = "The other slow static checks: cppcheck and musl",
    tests = "check:cppcheck check:musl",
  },
  {
    name = "actions", minutes = 0.5, about = "The GitHub Actions workflows under actionlint",
    reads = ".github/workflows/",
    tests = "check:actions",
  },
  {
    name = "simulator", minutes = 4.5,
    about = "660 swarm runs, 60 of them with small limits, and the fixed seeds of swarm runs and of diskless mode",
    reads = "",
    tests = "sim:--swarm* sim:--diskless*",
    commands = {
      -- Pairs of the rare features need thousands of seeds. spec/seeds.txt has runs with them.
      { "scripts/testing/sim-campaign -n 600 -s 70000 -- --swarm"
        .. " --without lasting-faults,topology,lost-voter,lost-objects,small-limits", background = true },
      { "scripts/testing/sim-campaign -l -n 60 -s 200 -- --without lasting-faults,topology,lost-voter,lost-objects",
        background = true },
    },
  },
  {
    name = "simulator-slow", minutes = 6,
    about = "The other fixed seeds, one seed of each shape, and the Spin model",
    reads = "",
    tests = "sim:*",
    commands = {
      { "scripts/testing/sim-campaign -n 1 -s 1", background = true },
      { "scripts/models", tap = true, background = true },
    },
  },
  {
    name = "sanitizers", minutes = 13.5, about = "Most C tests and fuzzers under AddressSanitizer and UBSan",
    tests = "asan:*",
  },
  {
    name = "sanitizers-slow", minutes = 11.5,
    about = "The slowest C tests under AddressSanitizer and UBSan",
    tests = [[
      asan:c/backup_cost asan:c/pace asan:c/hypha_random asan:c/container_forms asan:c/backup_repair
      asan:c/node_disk asan:c/route asan:c/timing asan:c/node_full_one asan:c/segment_deletion asan:c/idle_septa
      asan:c/long_runs asan:c/hypha_large asan:c/sim_world asan:c/caching asan:c/new_septum asan:c/cluster_id
      asan:c/swim_faults asan:c/chain_history asan:c/log_sim asan:c/idle_sleep asan:c/backup_moves asan:sim_object
      asan:c/store_requests asan:c/state_limits asan:fuzz/requests asan:fuzz/handshake asan:fuzz/policy asan:c/group
      asan:c/hypha_feed asan:c/segments asan:c/persistence_policy asan:c/stream_subjects asan:c/subjects
      asan:c/large_septa asan:c/unsealed_copy asan:c/chain_faults asan:c/elected_in_stall asan:c/operation_memory
      asan:c/last_upload asan:c/last_copy asan:c/lua_state]],
  },
  {
    name = "tsan", minutes = 4, about = "The multithreaded C tests under ThreadSanitizer",
    tests = "tsan:*",
  },
  {
    name = "sweeps", minutes = 13,
    about = "Fails each allocation and system call of one node in turn",
    tests = "c/sweep_memory c/sweep_calls",
  },
  {
    name = "sweeps-cluster-1", minutes = 8,
    about = "Fails each further allocation of three nodes in turn",
    tests = "c/sweep_memory_cluster",
  },
  {
    name = "sweeps-cluster-2", minutes = 12.5,
    about = "Fails each further system call of three nodes in turn",
    tests = "c/sweep_calls_cluster",
  },
  {
    name = "coverage", minutes = 43.5,
    about = "Runs the core's tests with counters, and fails if coverage has fallen",
    includes = "core sweeps cluster pulse backup backup-slow", -- As spec/coverage/tests.txt lists them.
    commands = { { "scripts/testing/coverage --check", tap = true } },
  },
  {
    name = "core", minutes = 1.5, about = "The slow C tests and Lua unit tests",
    tests = [[
      c/node_full_one c/container_forms c/node_disk c/backup_cost c/hypha_random c/api_open c/subjects c/pace
      c/route c/store_requests fuzz/handshake fuzz/requests spec/unit/format_detection_spec.lua
      spec/unit/policy_sizes_spec.lua spec/unit/workflow_history_spec.lua]],
  },
  {
    name = "hosts", minutes = 1,
    about = "Hosts with ThreadSanitizer or their own libraries, and random deployments",
    tests = [[
      c/host_tsan c/host_conflicts spec/modules/script_model_spec.lua spec/modules/lua_limits_spec.lua
      spec/modules/script_failures_spec.lua spec/modules/script_large_state_spec.lua]],
  },
  {
    name = "core-only", minutes = 2.5,
    about = "A build with MYCO_CORE_ONLY, in a copy of the tree that has no modules",
    commands = {
      { "scripts/testing/core-only", tap = true },
      { "scripts/bench/core-build", report = "\nnative_code_bytes: %d+\n" },
    },
  },
  {
    name = "cluster", minutes = 5,
    about = "Membership, elections, security and upgrades, with real processes and broken networks",
    setup = "scripts/support/previous-release",
    tests = [[
      spec/end_to_end/accept_loss_spec.lua spec/end_to_end/certificates_spec.lua spec/end_to_end/disk_spec.lua
      spec/end_to_end/escalation_spec.lua spec/end_to_end/key_rotation_spec.lua spec/end_to_end/keys_spec.lua
      spec/end_to_end/jobs_spec.lua spec/end_to_end/reload_spec.lua spec/end_to_end/rights_spec.lua
      spec/end_to_end/scale_in_spec.lua spec/end_to_end/security_spec.lua spec/end_to_end/star_topology_spec.lua
      spec/end_to_end/topology_spec.lua spec/end_to_end/upgrade_spec.lua
      spec/end_to_end/voters_spec.lua spec/lua_api/discovery_spec.lua spec/modules/script_spec.lua
      spec/end_to_end/broken_link_spec.lua spec/end_to_end/cpu_quota_spec.lua
      spec/lua_api/discovery_consul_spec.lua]],
  },
  {
    name = "consistency-short", minutes = 2.5, about = "Each scenario of the group consistency, with 10 s of faults",
    reads = "",
    commands = { { "scripts/testing/consistency -seconds 10 planned crashes network mixed", tap = true } },
  },
  {
    name = "consistency", minutes = 6.5,
    about = "The guarantees, checked with real processes, crashes and partitions",
    reads = "", includes = "consistency-short",
    commands = { { "scripts/testing/consistency planned crashes network mixed", tap = true } },
  },
  {
    name = "failover", minutes = 2,
    about = "Increments on three embedded nodes through 100 kills of a primary",
    reads = "",
    commands = { { "scripts/testing/consistency failover", tap = true } },
  },
  {
    name = "pulse", minutes = 2.5,
    about = "The command-line client, and the faults that pulse doctor must find",
    tests = [[
      spec/doctor/backup_spec.lua spec/doctor/keys_spec.lua spec/doctor/leave_spec.lua spec/doctor/links_spec.lua
      spec/doctor/manifests_spec.lua spec/doctor/nodes_spec.lua spec/doctor/restart_spec.lua
      spec/doctor/shards_spec.lua spec/doctor/timing_spec.lua spec/pulse/cluster_spec.lua
      spec/pulse/command_spec.lua spec/pulse/completion_spec.lua spec/pulse/keys_spec.lua spec/pulse/large_spec.lua
      spec/pulse/load_spec.lua]],
  },
  {
    name = "drains", minutes = 3.5, about = "What pulse doctor says about a drain that waits",
    tests = "spec/doctor/drain_spec.lua",
  },
  {
    name = "backup", minutes = 2, about = "Backups, restores, recovery, and the rollback to the previous release",
    setup = "scripts/support/previous-release",
    tests = [[
      spec/end_to_end/backup_damage_spec.lua spec/end_to_end/backup_history_spec.lua
      spec/end_to_end/recover_spec.lua spec/end_to_end/recover_backup_spec.lua spec/end_to_end/store_identity_spec.lua
      spec/end_to_end/store_rollback_spec.lua spec/pulse/restore_spec.lua spec/end_to_end/rollback_spec.lua
      spec/end_to_end/small_damage_spec.lua spec/end_to_end/wrong_clock_spec.lua
      spec/end_to_end/diskless_upgrade_spec.lua]],
  },
  {
    name = "backup-slow", minutes = 3,
    about = "Backups on a real S3 server, and the diskless mode under faults",
    tests = "spec/end_to_end/s3_spec.lua spec/end_to_end/diskless_chaos_spec.lua",
  },
  {
    name = "older-release", minutes = 3.5,
    about = "The upgrade from release 0.3.0, and the rollback to it",
    setup = "scripts/support/previous-release 0.3.0",
    reads = "spec/end_to_end/upgrade_spec.lua spec/end_to_end/rollback_spec.lua",
    commands = {
      { "SPEC_RELEASE=0.3.0 scripts/spec spec/end_to_end/upgrade_spec.lua --filter=previous", tap = true },
      { "SPEC_RELEASE=0.3.0 scripts/spec spec/end_to_end/rollback_spec.lua", tap = true },
      { "SPEC_RELEASE=0.3.0 scripts/spec spec/end_to_end/small_damage_spec.lua --filter=previous", tap = true },
    },
  },
  {
    name = "manual", minutes = 1.5, about = "The examples of the other pages of the manual",
    reads = "docs/ README.md runtime/README.md lua/README.md modules/README.md spec/docs/",
    setup = "scripts/tools/kubernetes install", -- docs/kubernetes.md runs without a network.
    tests = "docs/*.md spec/docs/manual_tools_spec.lua",
  },
  {
    name = "kubernetes", minutes = 9,
    about = "The Helm chart through updates, scaling and failures",
    setup = "scripts/tools/kubernetes install",
    tests = "spec/end_to_end/kubernetes_spec.lua",
    commands = { { "scripts/interop kubernetes", tap = true } },
  },
  {
    name = "tools", minutes = 5,
    about = "A short form of the mutation tests and of the release procedure",
    commands = {
      { "scripts/testing/mutants --named --again base/addr.c" },
      { "scripts/released --trial" },
    },
  },
}

for _, file in ipairs { "checker_groups.lua", "module_groups.lua", "platform_groups.lua", "benchmark_groups.lua" } do
  for _, group in ipairs(dofile(DIRECTORY .. file)) do groups[#groups + 1] = group end
end
return groups
