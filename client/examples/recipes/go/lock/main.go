package main // Takes /app/lock, and writes a line of input to /app/report unless the lock has been lost by then.

import "bufio"
import "context"
import "fmt"
import "kvd"
import "os"

func main() {
	kv := must(kvd.Connect(""))
	defer kv.Close() // Releases the lock.
	lock := must(kv.Lock(context.Background(), "/app/lock"))
	fmt.Println("locked with token", lock.Token())
	if lines := bufio.NewScanner(os.Stdin); lines.Scan() {
		must(kv.Put(context.Background(), "/app/report", lines.Text(), kvd.WithFence(lock)))
		fmt.Println("written")
	}
}

func must[T any](result T, err error) T {
	if err != nil {
		panic(err)
	}
	return result
}
