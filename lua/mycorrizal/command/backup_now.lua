-- pulse backup now: runs a backup immediately, outside the schedule.

local function backup_now(context, _, flags)
  local backup, message, code = context.node.mycel:backup_now { full = flags.full }
  if not backup then return nil, "backup failed: " .. message, code end
  local lines = {
    ("backed up the state of %s: %d hyphae (shards), %d objects, %d bytes\n"):format(
      os.date("!%Y-%m-%dT%H:%M:%S", backup.time_ms // 1000) .. (".%03dZ"):format(backup.time_ms % 1000),
      backup.hyphae, backup.objects, backup.bytes),
  }
  if backup.reencrypted > 0 then
    lines[#lines + 1] = ("re-encrypted %d older objects with the current key\n"):format(backup.reencrypted)
  end
  if backup.unreadable > 0 then
    lines[#lines + 1] = ("%d older objects cannot be re-encrypted: they are damaged, or their key is not in "
      .. "--store-key"):format(
      backup.unreadable)
  end
  return { value = backup, text = table.concat(lines) }
end

---@type myco.command[]
return {
  {
    name = "backup now", summary = "Uploads all acknowledged writes, and waits until the object store has them.",
    doc = "With --full, all shards are uploaded again, the whole restore point is read and repaired, and objects that "
      .. "were encrypted with an older key are re-encrypted. After that, you can remove the older encryption keys.",
    args = {}, limit = 0, run = backup_now,
    flags = {
      full = { false, "Upload all shards again, verify the result, and re-encrypt older objects to complete a key "
        .. "rotation." }, json = { false, "Print JSON." },
    },
  },
}
