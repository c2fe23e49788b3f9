/* The rule for deleting data:
 *
 *     A node deletes a file or an object only if its contents are no longer needed, or if another
 *     intact copy has just been verified.
 *
 * Overwriting counts as deleting. A damaged copy is kept like an intact one, because it may have
 * the only intact copy of some blocks. The list below has every place that deletes data, and says
 * how that place satisfies the rule. Add to it if you add one.
 *
 * Segments of streams, which exist only on disks and in the object store:
 * - A file is deleted only by stream/segment_deletion.c, which has the other copy read first.
 *   That copy may be the segment into which the file was compacted.
 * - A file or an object is overwritten only with bytes that match the checksum of its record.
 * - Messages leave the table only after their file is synced (stream/segment_files.c).
 * - An operator may discard a node's directory after a shutdown, a drain or a removal has succeeded.
 *   Each of them therefore checks the other copies first (stream/segment_handover.h).
 * - An object is deleted once no segment and no retained manifest names it (stream/segment_upload.c).
 *
 * Replicas, snapshots and logs, whose contents a running node has in memory:
 * - A replica that has left its set is deleted after a serving primary has confirmed that it has the
 *   same records (replication/replica_compare.c). It is kept while no in-sync replica is reachable.
 * - A replica is replaced only by a full copy from a serving primary, or by a restore that an
 *   operator has requested (replication/replicas.c). Neither deletes its segment files.
 * - Before a stream's replica is deleted or gets a full copy, it saves the messages of its table in
 *   files, because the primary may have only a damaged segment of them (stream/unsealed_copy.c).
 * - A snapshot is replaced atomically by a synced one that was written from memory. A part of the
 *   journal or the consensus log is deleted only after that (store/journal_snapshot.c,
 *   consensus/raft/log_writer.c).
 * - Recovery truncates only a torn end of a log. It moves a damaged data directory aside, and
 *   deletes nothing in it (node/rejoin_after_damage.c).
 *
 * Backups:
 * - A manifest or a data object is deleted when its retention has ended. The newest restore point
 *   never expires (object/history_retention.c), and nothing is deleted while it is known to be
 *   damaged (backup/background_verify.c).
 * - An orphan is an object that no manifest will ever name (backup/orphan_cleanup.c). */
#pragma once

/* For how long a verification allows a deletion. */
#define CORE_JUST_VERIFIED_MS 3000
