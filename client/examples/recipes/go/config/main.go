// Prints the settings under /app/config/ at the start and after each change.
package main

import (
	"context"
	"fmt"
	"kvd"
)

func main() {
	kv, err := kvd.Connect("")
	for err == nil || kvd.IsTransient(err) {
		var settings *kvd.Cache
		if settings, err = kv.Cache(context.Background(), "/app/config/"); err == nil {
			for pairs := range settings.Snapshots(context.Background()) {
				line := "settings:"
				for _, pair := range pairs {
					line += " " + pair.Key + "=" + pair.Value
				}
				fmt.Println(line)
			}
		}
	}
	panic(err)
}
