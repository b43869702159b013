-- The readiness probe, which fails if the store would refuse a submission.
--
--   probe   exists only during the probe

-- An ACL rule can forbid single commands, so the probe writes each type of key.
function operations.probe()
  require_memory()
  call('DEL', 'probe')
  for _, command in ipairs({ { 'MSET', '' }, { 'HSET', '', '' }, { 'SADD', '' }, { 'ZADD', '0', '' }, { 'RPUSH', '' } }) do
    call(command[1], 'probe', unpack(command, 2))
    call('DEL', 'probe')
  end
  redis.call('PUBLISH', channel, caller)
  return {}
end
