# frozen_string_literal: true

# Sidekiq in database 5. Takes a port; see suites/endpoint/libraries.rs for the output.

ENV['REDIS_URL'] = "redis://127.0.0.1:#{ARGV[0]}/5"
$stdout.sync = true
require 'sidekiq/cli'

Sidekiq.logger.level = Logger::WARN
Redis.silence_deprecations = true if Redis.respond_to?(:silence_deprecations=)
RESULTS = Thread::Queue.new

# Counts how often any job has run.
class Count
  include Sidekiq::Worker

  def perform
    RESULTS << Sidekiq.redis { |redis| redis.incr('jobs') }
  end
end

Thread.new do
  0.step do |number|
    Count.perform_async
    value = RESULTS.pop
    puts "sidekiq #{value == number + 1 ? number : "counted #{value} after #{number}"}"
    sleep 0.02
  rescue StandardError => e
    puts "sidekiq #{e.inspect}"
  end
end

cli = Sidekiq::CLI.instance
# Sidekiq insists on loading a file, and this one is running already.
cli.parse(['--concurrency', '2', '--require', $LOADED_FEATURES.grep(%r{/sidekiq/version}).first])
cli.run
