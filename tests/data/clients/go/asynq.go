package main

import (
	"context"
	"errors"
	"time"

	"github.com/hibiken/asynq"
)

type asynqLibrary struct {
	client    *asynq.Client
	inspector *asynq.Inspector
}

func newAsynq(servers deployment) (library, error) {
	connection := newGoRedisClient(servers)
	worker := asynq.NewServerFromRedisClient(connection, asynq.Config{
		LogLevel:                 asynq.FatalLevel,
		TaskCheckInterval:        100 * time.Millisecond,
		DelayedTaskCheckInterval: 100 * time.Millisecond,
		RetryDelayFunc:           func(int, error, *asynq.Task) time.Duration { return 0 },
	})
	err := worker.Start(asynq.HandlerFunc(echoOnSecondAttempt))
	return asynqLibrary{asynq.NewClientFromRedisClient(connection), asynq.NewInspectorFromRedisClient(connection)}, err
}

func echoOnSecondAttempt(ctx context.Context, task *asynq.Task) error {
	if retries, _ := asynq.GetRetryCount(ctx); retries == 0 {
		return errors.New("first attempt")
	}
	_, err := task.ResultWriter().Write(task.Payload())
	return err
}

// add uses a queue that has no worker. The name of a queue is the hash tag of its keys.
func (a asynqLibrary) add(number string) error {
	_, err := a.client.Enqueue(asynq.NewTask("number", nil), asynq.Queue("writes"), asynq.TaskID(number))
	if errors.Is(err, asynq.ErrTaskIDConflict) {
		return nil
	}
	return err
}

func (a asynqLibrary) check(id string) {
	task := must(a.client.Enqueue(asynq.NewTask("echo", []byte(id)), asynq.Retention(time.Hour)))
	await(func() bool {
		task = must(a.inspector.GetTaskInfo(task.Queue, task.ID))
		return task.State == asynq.TaskStateCompleted
	})
	expect(id, string(task.Result))
	expect(1, task.Retried)

	unique := asynq.NewTask("echo", []byte(id), asynq.Unique(time.Hour), asynq.ProcessIn(time.Hour))
	must(a.client.Enqueue(unique))
	_, err := a.client.Enqueue(unique)
	expect(true, errors.Is(err, asynq.ErrDuplicateTask))
	expect(true, must(a.inspector.GetQueueInfo(task.Queue)).Scheduled > 0)
}
