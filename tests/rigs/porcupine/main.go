// Checks with Porcupine that a history of the simulation is linearizable.
//
//	porcupine HISTORY.json
//
// tests/simulation/checks/history.rs writes the file.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"math"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

const timeLimit = 5 * time.Minute

// A call on one key. Every key is 0 at first.
type call struct {
	// "read", "write", or "push", which raises the key by one.
	Kind  string
	Key   string
	Value uint64
	Began int64
	// Nil without an answer: the call may take effect at any later time, or never.
	Ended *int64
}

var model = porcupine.Model{
	Init: func() any { return uint64(0) },
	Step: func(state, input, _ any) (bool, any) {
		current := state.(uint64)
		call := input.(call)

		switch call.Kind {
		case "read":
			return call.Value == current, current
		case "push":
			return call.Value == current+1, call.Value
		default:
			return true, call.Value
		}
	},
}

// The operations on each key. A write without an answer is left out unless its value was read:
// it explains nothing, and each one doubles the search.
func operations(calls []call) map[string][]porcupine.Operation {
	wasRead := map[call]bool{}
	for _, each := range calls {
		if each.Kind == "read" {
			wasRead[call{Key: each.Key, Value: each.Value}] = true
		}
	}

	byKey := map[string][]porcupine.Operation{}
	for _, each := range calls {
		operation := porcupine.Operation{Input: each, Call: each.Began, Return: math.MaxInt64}
		if each.Ended != nil {
			operation.Return = *each.Ended
		} else if each.Kind == "write" && !wasRead[call{Key: each.Key, Value: each.Value}] {
			continue
		}
		byKey[each.Key] = append(byKey[each.Key], operation)
	}
	return byKey
}

func check(calls []call) error {
	if len(calls) == 0 {
		return fmt.Errorf("the history is empty")
	}

	for key, history := range operations(calls) {
		switch porcupine.CheckOperationsTimeout(model, history, timeLimit) {
		case porcupine.Illegal:
			return fmt.Errorf("the history of the %s is not linearizable", key)
		case porcupine.Unknown:
			return fmt.Errorf("the history of the %s was not decided within %v", key, timeLimit)
		}
	}
	return nil
}

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 {
		log.Fatal("usage: porcupine HISTORY.json")
	}

	text, err := os.ReadFile(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	var calls []call
	if err := json.Unmarshal(text, &calls); err != nil {
		log.Fatal(err)
	}

	if err := check(calls); err != nil {
		log.Fatal(err)
	}
}
