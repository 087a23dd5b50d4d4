# Locks with redis-rb through Sentinel, as ../lock_clients.py tells it to: `locks.rb URL`.
require 'redis'

url = URI(ARGV[0])
sentinels = ENV.fetch('SENTINELS').split(',').map do |port|
  { host: '127.0.0.1', port: port.to_i, password: url.password }
end
url.host = 'mymaster'
redis = Redis.new(url: url.to_s, sentinels: sentinels)

$stdout.sync = true
$stdin.each_line do |line|
  verb, key, value, ttl_ms = line.split
  case verb
  when 'acquire' then puts redis.set(key, value, nx: true, px: ttl_ms.to_i)
  when 'owned' then puts redis.get(key) == value
  when 'release'
    redis.watch(key)
    puts redis.get(key) == value && redis.multi { |queue| queue.del(key) } == [1]
  end
rescue Redis::BaseError => e
  puts "error #{e.message}"
end
