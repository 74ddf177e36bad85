// Prints all settings below /app/config/, and prints them again after each change.
package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	clientv3 "go.etcd.io/etcd/client/v3"

	"recipes/common"
)

const prefix = "/app/config/"

func show(settings map[string]string) {
	fmt.Print("settings:")
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		fmt.Printf(" %s=%s", key, settings[key])
	}
	fmt.Println()
}

func follow(client *clientv3.Client) error {
	list := common.Retry(func(ctx context.Context) (*clientv3.GetResponse, error) {
		return client.Get(ctx, prefix, clientv3.WithPrefix())
	})
	settings := map[string]string{}
	for _, pair := range list.Kvs {
		settings[string(pair.Key)] = string(pair.Value)
	}
	show(settings)

	// Without WithRequireLeader, a watch stays silent at a member that is cut off.
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(context.Background()))
	defer cancel()
	start := clientv3.WithRev(list.Header.Revision + 1)
	for response := range client.Watch(ctx, prefix, clientv3.WithPrefix(), start) {
		if err := response.Err(); err != nil {
			return err
		}
		for _, event := range response.Events {
			if event.Type == clientv3.EventTypeDelete {
				delete(settings, string(event.Kv.Key))
			} else {
				settings[string(event.Kv.Key)] = string(event.Kv.Value)
			}
		}
		show(settings)
	}
	return errors.New("the watch has ended")
}

func main() {
	client := common.Connect()
	for { // After a compaction, only a new read shows which keys were deleted.
		common.PauseOrExit(follow(client))
	}
}
