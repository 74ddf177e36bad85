// Increments /app/counter exactly once for each line of input, and prints the new number.
package main

import (
	"bufio"
	"context"
	"fmt"
	"kvd"
	"os"
)

func main() {
	kv := must(kvd.Connect(""))
	defer kv.Close()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		fmt.Println(must(kv.Increment(context.Background(), "/app/counter", 1)))
	}
}

func must[T any](result T, err error) T {
	if err != nil {
		panic(err)
	}
	return result
}
