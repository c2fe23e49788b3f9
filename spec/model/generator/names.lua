-- The names that the features share. There are few of them, so that the features meet.

return {
  TAGS = { "{a}", "{b}", "{c}" },
  -- The stream s1 stores the subjects below `a`, s2 those below `b`, and no stream those below `c`.
  SUBJECTS = { "a.x", "a.y", "b.x", "b.y", "c.x", "c.y" },
  STORED_SUBJECTS = { "a.x", "a.y", "b.x", "b.y" },
  SUBJECTS_BY_STREAM = { s1 = { "a.x", "a.y" }, s2 = { "b.x", "b.y" } },
  PATTERNS = { "a.x", "a.>", "b.*", "*.x", "c.x", "c.>", "*.*" },
  -- Queues, groups, locks, elections, services and channels reuse the names of a septum and a stream.
  SHARED = { "d1", "s1" },
  MINUTE = 60000,
}
