-- The table from which postgres-relay.lua pushes jobs. Insert a row in the transaction of your application:
--
--     insert into job_outbox (queue, data) values ('mail', '{"order": 7}');
--
-- The checks reject a row that the relay could not push. They keep a batch below the 4 MiB of a transaction's outbox.
create table job_outbox (
  id bigint generated always as identity primary key,
  queue text not null check (queue ~ '^[A-Za-z0-9_-]{1,63}$'),
  data text not null check (octet_length(convert_to(data, 'UTF8')) <= 32768),
  batch uuid -- Only the relay sets this column.
);
create index on job_outbox (batch) where batch is not null;

-- `id` distinguishes this table from those of other databases whose relays use the same cluster. `location` detects a
-- copy of the database, which needs an ID of its own.
create function job_outbox_location() returns text language sql as
  $$ select system_identifier || '/' || current_database() from pg_control_system() $$;
create table job_outbox_identity as select gen_random_uuid() as id, job_outbox_location() as location;
