# A Sidekiq producer and a worker with one thread.
require "sidekiq/cli"

$stdout.sync = true
Redis.silence_deprecations = true if defined?(Redis)
setup, addresses = ARGV
nodes = addresses.split(",").map { |address| address.split(":") }.map { |host, port| { host: host, port: port.to_i } }
sentinel = { url: "redis://mymaster", name: "mymaster", sentinels: nodes }
redis = setup == "sentinel" ? sentinel : { url: "redis://#{addresses}" }

class Job
  include Sidekiq::Worker

  def perform(n) = $stdout.write("done #{n}\n")
end

def produce
  1.step do |n|
    sleep 0.01
    Job.perform_async(n)
    $stdout.write("acked #{n}\n")
  rescue StandardError => error
    warn error.inspect
  end
end

Sidekiq.configure_server do |config|
  config.redis = redis
  config.logger = Sidekiq::Logger.new($stderr, level: :warn)
  config.on(:startup) { Thread.new { produce } }
end

# Sidekiq requires the file that defines the jobs, which is already running.
$LOADED_FEATURES << File.expand_path(__FILE__)
Sidekiq::CLI.instance.parse(["--concurrency", "1", "--require", File.expand_path(__FILE__)])
Sidekiq::CLI.instance.run
