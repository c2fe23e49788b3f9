-- The tiers of the test suite. A test runs in the default tier unless a long group lists it. scripts/suite/groups.lua
-- documents the fields, and `scripts/test --help` the names of tests. To find slow tests, sort build/test/times.txt.
-- To measure a duration, run the group alone on a new machine after the default tier: scripts/test prints it.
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
    name = "tidy", minutes = 5, is_estimated = true, about = "The C sources under clang-tidy",
    tests = "check:tidy",
  },
  {
    name = "types", minutes = 5, about = "The types of the Lua sources",
    tests = "check:types",
  },
  {
    name = "analysis", minutes = 10, is_estimated = true, about = "The other slow static checks: cppcheck and musl",
    tests = "check:cppcheck check:musl",
  },
  {
    name = "simulator", minutes = 4, about = "600 swarm runs, and the fixed seeds of swarm runs and of diskless mode",
    reads = "",
    tests = "sim:--swarm* sim:--diskless*",
    commands = {
      -- Pairs of the rare features need thousands of seeds. spec/seeds.txt has runs with them.
      { "scripts/sim-campaign -n 600 -s 70000 -- --swarm --without lasting-faults,topology,lost-voter,lost-objects",
        background = true },
    },
  },
  {
    name = "simulator-slow", minutes = 14, is_estimated = true,
    about = "The other fixed seeds, one seed of each shape, and the Spin model",
    reads = "",
    tests = "sim:*",
    commands = {
      { "scripts/sim-campaign -n 1 -s 1", background = true },
      { "scripts/models", tap = true, background = true },
    },
  },
  {
    name = "sanitizers", minutes = 13.5, about = "Most C tests and fuzzers under AddressSanitizer and UBSan",
    tests = "asan:*",
  },
  {
    name = "sanitizers-slow", minutes = 12, is_estimated = true,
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
    name = "sweeps", minutes = 8, is_estimated = true,
    about = "Fails each allocation and system call of one node in turn",
    tests = "c/sweep_memory c/sweep_calls",
  },
  {
    name = "sweeps-cluster-1", minutes = 7, is_estimated = true,
    about = "Fails each further allocation of three nodes in turn",
    tests = "c/sweep_memory_cluster",
  },
  {
    name = "sweeps-cluster-2", minutes = 10, is_estimated = true,
    about = "Fails each further system call of three nodes in turn",
    tests = "c/sweep_calls_cluster",
  },
  {
    name = "coverage", minutes = 45, is_estimated = true,
    about = "Runs the core's tests with counters, and fails if coverage has fallen",
    includes = "core sweeps cluster pulse backup backup-slow", -- As spec/coverage/tests.txt lists them.
    commands = { { "scripts/coverage --check" } },
  },
  {
    name = "core", minutes = 3, is_estimated = true, about = "The slow C tests and Lua unit tests",
    tests = [[
      c/node_full_one c/container_forms c/node_disk c/backup_cost c/hypha_random c/api_open c/subjects c/pace
      c/route c/store_requests fuzz/handshake fuzz/requests spec/unit/format_detection_spec.lua
      spec/unit/policy_sizes_spec.lua spec/unit/workflow_history_spec.lua]],
  },
  {
    name = "hosts", minutes = 2, is_estimated = true,
    about = "Hosts with ThreadSanitizer or their own libraries, and random deployments",
    tests = [[
      c/host_tsan c/host_conflicts spec/modules/script_model_spec.lua spec/modules/lua_limits_spec.lua
      spec/modules/script_failures_spec.lua]],
  },
  {
    name = "core-only", minutes = 8, is_estimated = true,
    about = "A build with MYCO_CORE_ONLY, in a copy of the tree that has no modules",
    commands = {
      { "scripts/core-only", tap = true },
      { "scripts/bench/core-build", report = "\nnative_code_bytes: %d+\n" },
    },
  },
  {
    name = "cluster", minutes = 5,
    about = "Membership, elections, security and upgrades, with real processes and broken networks",
    setup = "scripts/previous-release",
    tests = [[
      spec/end_to_end/accept_loss_spec.lua spec/end_to_end/certificates_spec.lua spec/end_to_end/disk_spec.lua
      spec/end_to_end/escalation_spec.lua spec/end_to_end/key_rotation_spec.lua spec/end_to_end/keys_spec.lua
      spec/end_to_end/later_spec.lua spec/end_to_end/reload_spec.lua spec/end_to_end/rights_spec.lua
      spec/end_to_end/scale_in_spec.lua spec/end_to_end/security_spec.lua spec/end_to_end/star_topology_spec.lua
      spec/end_to_end/topology_spec.lua spec/end_to_end/upgrade_spec.lua
      spec/end_to_end/voters_spec.lua spec/lua_api/discovery_spec.lua spec/modules/script_spec.lua
      spec/end_to_end/broken_link_spec.lua spec/end_to_end/cpu_quota_spec.lua]],
  },
  {
    name = "consistency-short", minutes = 2.5, about = "Each scenario of the group consistency, with 10 s of faults",
    reads = "",
    commands = { { "scripts/consistency -seconds 10 planned crashes network mixed", tap = true } },
  },
  {
    name = "consistency", minutes = 8, is_estimated = true,
    about = "The guarantees, checked with real processes, crashes and partitions",
    reads = "", includes = "consistency-short",
    commands = { { "scripts/consistency planned crashes network mixed", tap = true } },
  },
  {
    name = "failover", minutes = 4, is_estimated = true,
    about = "Increments on three embedded nodes through 100 kills of a primary",
    reads = "",
    commands = { { "scripts/consistency failover", tap = true } },
  },
  {
    name = "pulse", minutes = 4, is_estimated = true,
    about = "The command-line client, and the faults that pulse doctor must find",
    tests = [[
      spec/doctor/backup_spec.lua spec/doctor/keys_spec.lua spec/doctor/leave_spec.lua spec/doctor/links_spec.lua
      spec/doctor/manifests_spec.lua spec/doctor/nodes_spec.lua spec/doctor/restart_spec.lua
      spec/doctor/shards_spec.lua spec/doctor/timing_spec.lua spec/pulse/cluster_spec.lua
      spec/pulse/command_spec.lua spec/pulse/completion_spec.lua spec/pulse/keys_spec.lua spec/pulse/large_spec.lua
      spec/pulse/load_spec.lua]],
  },
  {
    name = "backup", minutes = 2, about = "Backups, restores, recovery, and the rollback to the previous release",
    setup = "scripts/previous-release",
    tests = [[
      spec/end_to_end/backup_damage_spec.lua spec/end_to_end/backup_history_spec.lua
      spec/end_to_end/recover_spec.lua spec/end_to_end/recover_backup_spec.lua spec/end_to_end/store_identity_spec.lua
      spec/end_to_end/store_rollback_spec.lua spec/pulse/restore_spec.lua spec/end_to_end/rollback_spec.lua]],
  },
  {
    name = "backup-slow", minutes = 6, is_estimated = true,
    about = "Backups on a real S3 server, and the diskless mode under faults",
    tests = "spec/end_to_end/s3_spec.lua spec/end_to_end/diskless_chaos_spec.lua",
  },
  {
    name = "older-release", minutes = 5, is_estimated = true,
    about = "The upgrade from release 0.3.0, and the rollback to it",
    setup = "scripts/previous-release 0.3.0",
    reads = "spec/end_to_end/upgrade_spec.lua spec/end_to_end/rollback_spec.lua",
    commands = {
      { "SPEC_RELEASE=0.3.0 scripts/spec spec/end_to_end/upgrade_spec.lua --filter=previous", tap = true },
      { "SPEC_RELEASE=0.3.0 scripts/spec spec/end_to_end/rollback_spec.lua", tap = true },
    },
  },
  {
    name = "redis", minutes = 4, is_estimated = true,
    about = "The Redis module, compared with Valkey; import and export",
    reads = "docs/redis.md",
    tests = [[
      spec/end_to_end/redis_spec.lua spec/end_to_end/redis_cluster_topology_spec.lua
      spec/end_to_end/redis_databases_spec.lua spec/end_to_end/redis_differential_spec.lua
      spec/end_to_end/redis_frameworks_spec.lua spec/end_to_end/redis_long_spec.lua
      spec/end_to_end/redis_passive_clients_spec.lua spec/end_to_end/redis_scripts_spec.lua
      spec/modules/redis_edits_spec.lua spec/modules/redis_hash_expiry_spec.lua spec/modules/redis_long_spec.lua
      spec/modules/redis_memory_spec.lua spec/modules/redis_strings_spec.lua spec/modules/redis_types_spec.lua
      spec/pulse/export_spec.lua spec/pulse/import_topology_spec.lua
      spec/pulse/import_spec.lua spec/pulse/rdb_spec.lua spec/pulse/redis_transfer_spec.lua]],
  },
  {
    name = "redis-clients", minutes = 7, is_estimated = true,
    about = "redis-py, go-redis and redis_exporter through node failures",
    reads = "",
    commands = { { "scripts/interop redis --exclude-tags=jobs,java,frameworks", tap = true } },
  },
  {
    name = "redis-jobs", minutes = 6, is_estimated = true, about = "Celery, Sidekiq and BullMQ through node failures",
    reads = "",
    commands = { { "scripts/interop redis --tags=jobs", tap = true } },
  },
  {
    name = "redis-java", minutes = 6, is_estimated = true, about = "Jedis and Lettuce through node failures",
    reads = "",
    commands = { { "scripts/interop redis --tags=java", tap = true } },
  },
  {
    name = "redis-frameworks", minutes = 6, is_estimated = true, about = "Socket.IO and Redisson through node failures",
    reads = "",
    commands = { { "scripts/interop redis --tags=frameworks", tap = true } },
  },
  {
    name = "redis-random-1", minutes = 7, is_estimated = true,
    about = "Random Redis commands, compared with Valkey: seeds 1 to 250",
    reads = "docs/redis.md spec/end_to_end/redis_differential_spec.lua",
    commands = {
      { "REDIS_DIFFERENTIAL_SEEDS=1-250 scripts/spec spec/end_to_end/redis_differential_spec.lua", tap = true },
    },
  },
  {
    name = "redis-random-2", minutes = 7, is_estimated = true,
    about = "Random Redis commands, compared with Valkey: seeds 251 to 500",
    reads = "docs/redis.md spec/end_to_end/redis_differential_spec.lua",
    commands = {
      { "REDIS_DIFFERENTIAL_SEEDS=251-500 scripts/spec spec/end_to_end/redis_differential_spec.lua", tap = true },
    },
  },
  {
    name = "nats", minutes = 6, is_estimated = true, about = "The NATS module, compared with nats-server",
    setup = "scripts/tools/nats-server install",
    tests = [[
      spec/end_to_end/jetstream_spec.lua spec/end_to_end/jetstream_batches_spec.lua
      spec/end_to_end/jetstream_differential_spec.lua spec/end_to_end/jetstream_requests_spec.lua
      spec/end_to_end/nats_failover_spec.lua spec/end_to_end/nats_lengths_spec.lua
      spec/end_to_end/nats_order_spec.lua spec/end_to_end/nats_reconnect_spec.lua
      spec/modules/jetstream_consumer_lifetime_spec.lua spec/modules/jetstream_settings_spec.lua
      spec/modules/nats_spec.lua spec/modules/nats_monitoring_spec.lua]],
  },
  {
    name = "nats-clients", minutes = 8, is_estimated = true,
    about = "Three NATS clients through node failures, and the nats tool",
    reads = "",
    commands = { { "scripts/interop nats", tap = true } },
  },
  {
    name = "workflows", minutes = 5, is_estimated = true,
    about = "Workflows, daemons and every connector through kills",
    setup = "scripts/tools/victorialogs install",
    tests = [[
      spec/end_to_end/daemon_health_spec.lua spec/end_to_end/daemon_move_spec.lua
      spec/end_to_end/daemon_rollout_spec.lua spec/end_to_end/workflow_files_spec.lua
      spec/end_to_end/workflow_keys_spec.lua spec/end_to_end/workflow_kills_spec.lua
      spec/end_to_end/workflow_mirror_spec.lua spec/end_to_end/workflow_node_spec.lua
      spec/end_to_end/workflow_row_order_spec.lua spec/end_to_end/workflow_retry_spec.lua
      spec/modules/added_destination_spec.lua spec/modules/live_spec.lua spec/connectors/conformance_spec.lua
      spec/connectors/source_buffer_spec.lua spec/connectors/unrepeatable_source_spec.lua
      spec/end_to_end/workflow_backfill_spec.lua]],
  },
  {
    name = "connectors", minutes = 3, is_estimated = true,
    about = "The connectors for files, Parquet, HTTP, TCP, syslog, Redis and S3",
    setup = "scripts/tools/botocore install",
    tests = [[
      spec/connectors/damaged_inputs_spec.lua
      spec/connectors/file_identity_spec.lua spec/connectors/file_rotation_spec.lua
      spec/connectors/http_servers_spec.lua spec/connectors/multiline_spec.lua spec/connectors/outages_spec.lua
      spec/connectors/output_rotation_spec.lua spec/connectors/parquet_spec.lua
      spec/connectors/parquet_conformance_spec.lua spec/connectors/s3_quota_spec.lua
      spec/connectors/s3_credentials_spec.lua spec/connectors/s3_stores_spec.lua
      spec/connectors/parquet_schema_spec.lua spec/connectors/schema_spec.lua
      spec/released/workflows_spec.lua
      spec/connectors/slow_servers_spec.lua spec/connectors/syslog_spec.lua spec/connectors/tcp_spec.lua
      spec/connectors/unreadable_paths_spec.lua]],
  },
  {
    name = "databases", minutes = 8, is_estimated = true, about = "The PostgreSQL and MySQL connectors",
    reads = "docs/table-copies.md docs/connectors/mysql.md docs/connectors/postgres.md",
    tests = [[
      spec/connectors/changes_spec.lua spec/connectors/mysql_spec.lua spec/connectors/mysql_changes_spec.lua
      spec/connectors/mysql_changes_conformance_spec.lua spec/connectors/mysql_changes_random_spec.lua
      spec/connectors/mysql_changes_cascades_spec.lua spec/connectors/mysql_changes_dump_random_spec.lua
      spec/connectors/mysql_changes_statements_spec.lua
      spec/connectors/sql_create_spec.lua spec/connectors/sql_create_backlog_spec.lua
      spec/connectors/sql_create_from_mysql_spec.lua spec/connectors/sql_create_values_spec.lua
      spec/connectors/sql_names_spec.lua spec/connectors/sql_source_end_spec.lua spec/connectors/tables_spec.lua
      spec/connectors/sql_ties_spec.lua spec/connectors/base64_columns_spec.lua
      spec/modules/changes_spec.lua spec/modules/postgres_changes_database_spec.lua
      spec/modules/postgres_changes_ddl_spec.lua spec/modules/postgres_changes_keys_spec.lua
      spec/modules/postgres_changes_random_spec.lua spec/modules/postgres_changes_safety_spec.lua
      spec/modules/postgres_changes_schema_spec.lua spec/connectors/identical_tables_spec.lua
      spec/connectors/enforced_constraints_spec.lua
      spec/modules/postgres_copy_spec.lua spec/modules/postgres_types_spec.lua spec/modules/types_spec.lua
      spec/modules/workflow_verify_spec.lua spec/modules/workflow_verify_types_spec.lua]],
  },
  {
    name = "postgres-relay", minutes = 1, is_estimated = true,
    about = "The example that pushes jobs from a PostgreSQL table, through kills",
    tests = "spec/end_to_end/postgres_relay_spec.lua",
  },
  {
    name = "table-errors", minutes = 7, is_estimated = true,
    about = "Paused tables and large values, between all databases",
    tests = "spec/connectors/table_errors_spec.lua",
  },
  {
    name = "replicas", minutes = 4, is_estimated = true,
    about = "Replicas behind random steps, compared with the same query on the source",
    tests = "spec/connectors/transformed_replica_spec.lua spec/connectors/change_steps_spec.lua "
      .. "spec/connectors/sql_comparisons_spec.lua spec/connectors/sqlite_replica_spec.lua",
  },
  {
    name = "values", minutes = 2, is_estimated = true,
    about = "Every type through every source, destination and kind of step",
    tests = "spec/end_to_end/workflow_value_matrix_spec.lua",
  },
  {
    name = "cut-over", minutes = 8, is_estimated = true,
    about = "workflow finish between all databases, and the move of a Django site",
    setup = "scripts/tools/django install",
    tests = [[spec/connectors/finish_spec.lua spec/connectors/finish_django_spec.lua
      spec/connectors/finish_migrations_spec.lua spec/connectors/finish_application_spec.lua
      spec/connectors/casts_spec.lua]],
  },
  {
    name = "mysql-matrix", minutes = 9, is_estimated = true, about = "The specs of MySQL's changes with both engines",
    commands = { { "scripts/interop databases mysql", tap = true } },
  },
  {
    name = "mysql-random", minutes = 10, is_estimated = true,
    about = "Random changes with both MySQL engines, and more seeds",
    commands = {
      { "SPEC_MYSQL_ENGINE=mariadb scripts/interop databases mysql-random", tap = true },
      { "SPEC_MYSQL_ENGINE=mysql scripts/interop databases mysql-random", tap = true },
    },
  },
  {
    name = "database-matrix", minutes = 10, is_estimated = true,
    about = "The long specs of verification, PostgreSQL and Parquet",
    commands = { { "scripts/interop databases others", tap = true } },
  },
  {
    name = "kafka", minutes = 9, is_estimated = true,
    about = "The Kafka connector with Debezium, Kafka Connect and a crash of the broker",
    tests = "spec/connectors/kafka_debezium_spec.lua spec/connectors/kafka_gaps_spec.lua",
    commands = { { "scripts/interop kafka", tap = true } },
  },
  {
    name = "logs", minutes = 5, is_estimated = true,
    about = "The log destinations against VictoriaLogs, OpenSearch and the OpenTelemetry collector",
    setup = "scripts/tools/victorialogs install",
    tests = "spec/connectors/log_receivers_spec.lua",
    commands = { { "scripts/interop logs", tap = true } },
  },
  {
    name = "control", minutes = 5, is_estimated = true,
    about = "The HTTP API, its OpenAPI document, single sign-on, and the web page",
    tests = [[
      spec/control/enrolment_spec.lua spec/control/forward_spec.lua spec/control/id_token_spec.lua
      spec/control/lists_spec.lua spec/control/openapi_spec.lua spec/control/protocol_permissions_spec.lua
      spec/control/remote_commands_spec.lua spec/control/reverse_proxy_spec.lua spec/control/single_sign_on_spec.lua
      spec/control/versions_spec.lua spec/control/workflow_permissions_spec.lua spec/page/fleet.spec.js
      spec/page/frame.spec.js spec/page/many.spec.js spec/page/operations.spec.js spec/page/proxy.spec.js
      spec/page/screens.spec.js spec/page/text.spec.js spec/page/users.spec.js spec/page/work.spec.js
      spec/page/accidents.spec.js spec/control/departed_clients_spec.lua spec/modules/http_nginx_spec.lua
      spec/control/handles_spec.lua spec/control/last_administrator_spec.lua spec/control/paused_node_spec.lua]],
  },
  {
    name = "leaks", minutes = 3, is_estimated = true,
    about = "Random operations of restricted users on every interface",
    tests = "spec/control/leaks_spec.lua",
  },
  {
    name = "manual", minutes = 5, is_estimated = true, about = "The examples of the other pages of the manual",
    reads = "docs/ README.md runtime/README.md lua/README.md modules/README.md spec/docs/",
    setup = "scripts/tools/kubernetes install", -- docs/kubernetes.md runs without a network.
    tests = "docs/*.md spec/docs/manual_tools_spec.lua",
  },
  {
    name = "kubernetes", minutes = 10, is_estimated = true,
    about = "The Helm chart through updates, scaling and failures",
    setup = "scripts/tools/kubernetes install",
    tests = "spec/end_to_end/kubernetes_spec.lua",
    commands = { { "scripts/interop kubernetes", tap = true } },
  },
  {
    name = "tools", minutes = 8, is_estimated = true,
    about = "A short form of the mutation tests and of the release procedure",
    commands = {
      { "scripts/mutants --named --again base/addr.c" },
      { "scripts/released --trial" },
    },
  },
}

for _, file in ipairs { "platform_groups.lua", "benchmark_groups.lua" } do
  for _, group in ipairs(dofile(DIRECTORY .. file)) do groups[#groups + 1] = group end
end
return groups
