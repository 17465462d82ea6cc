# frozen_string_literal: true

# Checks Sidekiq with a worker process on each node. The workers load this file for its jobs.

require 'sidekiq'
require 'sidekiq/api'

Redis.silence_deprecations = true

# Appends its number to a list.
class Record
  include Sidekiq::Worker

  def perform(number)
    Sidekiq.redis { |redis| redis.rpush('recorded', number) }
  end
end

# Fails, and dies when it is retried.
class Broken
  include Sidekiq::Worker
  sidekiq_options retry: 1
  sidekiq_retry_in { 600 }

  def perform
    raise 'broken'
  end
end

def wait_for(description)
  600.times do
    break if yield

    sleep 0.1
  end
  raise "timed out waiting for #{description}" unless yield
end

def recorded
  Sidekiq.redis { |redis| redis.lrange('recorded', 0, -1) }.map(&:to_i).sort
end

return if Sidekiq.server?

workers = ENV.fetch('REDIS_URLS').split.map do |url|
  spawn({ 'REDIS_URL' => url }, 'sidekiq', '--require', File.expand_path(__FILE__))
end
begin
  Record.perform_in(1, 0)
  wait_for('a heartbeat of each worker') { Sidekiq::ProcessSet.new.size == workers.size }
  (1..200).each { |number| Record.perform_async(number) }
  Broken.perform_async
  wait_for('a retry') { Sidekiq::RetrySet.new.size == 1 }
  Sidekiq::RetrySet.new.first.add_to_queue
  wait_for('a dead job') { Sidekiq::DeadSet.new.size == 1 }
  wait_for('each job to run once') { recorded == (0..200).to_a }
  wait_for('the statistics') { Sidekiq::Stats.new.then { |stats| [stats.processed, stats.failed] } == [203, 2] }
ensure
  Process.kill('TERM', *workers)
  exits = Process.waitall
end
raise "a worker failed: #{exits}" unless exits.all? { |_, status| status.success? }
