# The Ruby consumers. judge.py describes the protocol.

require "logger"
require "active_support/all"
require "action_dispatch"
require "rack/attack"
require "rack/session/redis"
require "redis-actionpack"

LIMIT = Integer(ENV["LIMIT"])
TTL = Integer(ENV["TTL"])

def sessions(middleware, **options)
  endpoint = lambda do |env|
    env["result"] = env["action"].call(env["rack.session"], env["rack.session.options"])
    [200, {}, []]
  end
  app = ActionDispatch::Cookies.new(middleware.new(endpoint, key: "id", expire_after: TTL, **options))
  # Returns the result of the action, and the session ID of the response.
  request = lambda do |id, &action|
    env = Rack::MockRequest.env_for("/", "HTTP_COOKIE" => id ? "id=#{id}" : "", "action" => action)
    headers = app.call(env)[1]
    [env["result"], headers["Set-Cookie"].to_s[/\bid=(\h+)/, 1]]
  end
  {
    create: ->(user) { request.(nil) { |session| session["user"] = user }.last },
    read: ->(id) { request.(id) { |session| session["user"] }.first },
    refresh: ->(id) { request.(id) { |session| session["user"] }.last },
    rotate: ->(id) { request.(id) { |session, settings| settings[:renew] = session.key?("user") }.last },
    destroy: ->(id) { request.(id) { |session| session.destroy }.last },
  }
end

def rack_attack(store)
  Rack::Attack.cache.store = store
  Rack::Attack.throttle("path", limit: LIMIT, period: TTL, &:path)
  client = Rack::MockRequest.new(Rack::Attack.new(->(_) { [200, {}, []] }))
  { hit: ->(name) { client.get("/#{name}").ok? } }
end

def rails_cache(url) = ActiveSupport::Cache::RedisCacheStore.new(url: url)

# Maps a name to its gem, and to a function that returns the operations for a URL.
CONSUMERS = {
  "redis-rack" => ["redis-rack", ->(url) { sessions(Rack::Session::Redis, redis_server: url) }],
  "redis-actionpack" => ["redis-actionpack", ->(url) { sessions(ActionDispatch::Session::RedisStore, servers: url) }],
  "rails-cache-sessions" =>
    ["actionpack", ->(url) { sessions(ActionDispatch::Session::CacheStore, cache: rails_cache(url)) }],
  "rack-attack" => ["rack-attack", ->(url) { rack_attack(Redis.new(url: url)) }],
  "rack-attack-rails-cache" => ["rack-attack", ->(url) { rack_attack(rails_cache(url)) }],
}.freeze

$stdout.sync = true
operations = {}
$stdin.each_line do |line|
  name, operation, argument = line.split
  if operation == "open"
    library, create = CONSUMERS.fetch(name)
    operations = create.(argument)
    puts "ok #{Gem::Specification.find_by_name(library).version}"
  else
    puts operations.key?(operation.to_sym) ? "ok #{operations[operation.to_sym].(argument)}" : "unsupported"
  end
rescue StandardError => e
  puts "error #{e.class}: #{e.message.squish}"
end
