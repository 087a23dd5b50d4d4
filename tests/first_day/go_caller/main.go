// Takes a lock in the cluster of TENURE_SOCKET, and prints the error. Arguments: NAMESPACE TTL.
// A TTL without a unit is a bare number in the program too.
package main

import (
	"context"
	"log"
	"os"
	"strconv"
	"syscall"
	"time"

	"tenure.invalid/tenure"
)

func main() {
	log.SetFlags(0)
	ttl, err := time.ParseDuration(os.Args[2])
	if number, notBare := strconv.Atoi(os.Args[2]); notBare == nil {
		ttl = time.Duration(number)
	} else if err != nil {
		log.Fatal(err)
	}
	client, err := tenure.New(tenure.Config{Namespace: os.Args[1]})
	if err != nil {
		log.Fatal(err)
	}
	if os.Getenv("FILL_FILES") == "after a try" {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second/2)
		client.TryLock(ctx, "go", tenure.Options{TTL: ttl})
		cancel()
	}
	if os.Getenv("FILL_FILES") != "" {
		time.Sleep(time.Millisecond) // The runtime opens its own descriptors for the first timer.
		if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 3, Max: 3}); err != nil {
			log.Fatal(err)
		}
	}
	lock, err := client.TryLock(context.Background(), "go", tenure.Options{TTL: ttl})
	if err != nil {
		log.Fatal(err)
	}
	if err := lock.Unlock(); err != nil {
		log.Fatal(err)
	}
}
