# The Sidekiq job of test_failover.py. As a script, this file is the producer.
require "sidekiq"

JOB_SECONDS = 0.005
sentinels = ENV["SENTINELS"].split(",").map { |each| {host: each.split(":")[0], port: each.split(":")[1].to_i} }
Sidekiq.redis = {url: "redis://mymaster", sentinels: sentinels}

class Record
  include Sidekiq::Worker

  def perform(number)
    sleep JOB_SECONDS
    File.write(ENV["FINISHED"], "#{number}\n", mode: "a")
  end
end

# Sidekiq does not repeat a submission that fails. A node without a leader replies with an error.
def submit(number)
  Record.perform_async(number)
rescue Redis::BaseConnectionError, Redis::CommandError => error
  raise if error.is_a?(Redis::CommandError) && !error.message.include?("CLUSTERDOWN")
  sleep 0.05
  retry
end

$stdin.each_line { |line| submit(line.to_i) } if $PROGRAM_NAME == __FILE__
