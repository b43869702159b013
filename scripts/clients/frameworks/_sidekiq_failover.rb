# The Sidekiq job of failover.py. As a script, this file is the producer.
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

# Moves each job to a list of the thread, and removes it from there when it has finished. If the reply to the move is lost, the
# thread finds the job in its list. This does not recover the jobs of a worker that has died.
class ReliableFetch
  Work = Struct.new(:job, :list, :queue_name) do
    def acknowledge
      Sidekiq.redis { |redis| redis.lrem(list, 1, job) }
    end
  end

  def retrieve_work
    list = "working:#{Process.pid}:#{Thread.current.object_id}"
    job = Sidekiq.redis { |redis| redis.lindex(list, 0) || redis.blmove("queue:default", list, "RIGHT", "LEFT", timeout: 2) }
    Work.new(job, list, "default") if job
  end
end

Sidekiq.options[:fetch] = ReliableFetch.new if ENV["RELIABLE_FETCH"]

# Sidekiq does not repeat a submission that fails. A node without a leader replies with an error.
def submit(number)
  Record.perform_async(number)
rescue Redis::BaseConnectionError, Redis::CommandError => error
  raise if error.is_a?(Redis::CommandError) && !error.message.include?("CLUSTERDOWN")
  sleep 0.05
  retry
end

$stdin.each_line { |line| submit(line.to_i) } if $PROGRAM_NAME == __FILE__
