# The jobs of sidekiq_jobs.py.
require "sidekiq"
require "sidekiq/api"

# By default, a worker looks for scheduled jobs and retries every 5 seconds, after an initial wait of 10.
Sidekiq.options[:poll_interval_average] = 1

class Square
  include Sidekiq::Worker

  def perform(number)
    Sidekiq.redis { |redis| redis.rpush("squares", number * number) }
  end
end

class FailOnce
  include Sidekiq::Worker
  sidekiq_retry_in { 1 }

  def perform
    raise "the first attempt fails" if Sidekiq.redis { |redis| redis.incr("fail_once:attempts") } == 1
  end
end

class HangOnce
  include Sidekiq::Worker

  def perform
    sleep if Sidekiq.redis { |redis| redis.incr("hang_once:attempts") } == 1
  end
end
