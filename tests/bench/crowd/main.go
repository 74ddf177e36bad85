// Command crowd runs many honest clients against a cluster. They use etcd's client at its default settings.
//
// crowds.py, fleet.py and the soak start it and own the members. It writes requests to them as lines of JSON,
// and waits for a line on its input after each. For matrix.py, it executes commands instead (matrix.go).
package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"log"
	"os"
	"slices"
	"strings"
	"time"
)

var (
	endpoints = flag.String("endpoints", "", "the members, separated by commas")
	cacert    = flag.String("cacert", "", "the authority of the members, if they use TLS")
	scale     = flag.Float64("scale", 1, "a factor for the number of clients and keys")
	patience  = flag.Duration("patience", time.Minute, "the deadline of each measurement")
)

// A program is one row of `./dev bench --crowds`. It gets a new cluster.
type program struct {
	Name    string  `json:"name"`
	About   string  `json:"about"`
	Cluster cluster `json:"cluster"`
	run     func()
}

type cluster struct {
	Members   int      `json:"members"`
	RoundTrip int      `json:"round_trip"` // Milliseconds between members.
	TLS       bool     `json:"tls"`
	Flags     []string `json:"flags,omitempty"`
}

var (
	one     = cluster{Members: 1}
	three   = cluster{Members: 3}
	distant = cluster{Members: 3, RoundTrip: 20}
)

var replies = bufio.NewScanner(os.Stdin)

// ask sends a request to the script, and waits until the script has executed it.
func ask(verb string, argument any) {
	check(json.NewEncoder(os.Stdout).Encode([]any{verb, argument}))
	if !replies.Scan() {
		os.Exit(1)
	}
}

func members() []string { return strings.Split(*endpoints, ",") }

func scaled(count int) int { return max(1, int(float64(count)**scale)) }

// check ends the program after an error that no measurement counts.
func check(err error) {
	if err != nil {
		log.Fatal("unexpected error: ", err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func errorOf[T any](_ T, err error) error { return err }

func main() {
	log.SetFlags(0)
	flag.Parse()
	programs := slices.Concat(outages, overloads, oneRequest, oneConnection, allClients)
	if flag.NArg() == 0 {
		check(json.NewEncoder(os.Stdout).Encode(programs))
		return
	}
	if flag.Arg(0) == "matrix-rows" {
		check(json.NewEncoder(os.Stdout).Encode(matrixRows))
		return
	}
	if flag.Arg(0) == "soak" {
		runSoakCrowd()
		return
	}
	admin = newClient(members())
	if flag.Arg(0) == "matrix" {
		runMatrix()
		return
	}
	if flag.Arg(0) == "fleet" {
		runFleet()
		return
	}
	programs[slices.IndexFunc(programs, func(p program) bool { return p.Name == flag.Arg(0) })].run()
}
