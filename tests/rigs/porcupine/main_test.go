package main

import "testing"

func answered(kind string, value uint64, began, ended int64) call {
	return call{Kind: kind, Key: "key", Value: value, Began: began, Ended: &ended}
}

func TestHistories(t *testing.T) {
	unanswered := call{Kind: "write", Key: "key", Value: 7, Began: 0}

	for _, test := range []struct {
		name    string
		calls   []call
		isValid bool
	}{
		{"a read during a write", []call{answered("write", 1, 0, 5), answered("read", 0, 1, 2)}, true},
		{"a stale read", []call{answered("write", 1, 0, 1), answered("read", 0, 2, 3)}, false},
		{"a late write", []call{unanswered, answered("read", 0, 1, 2), answered("read", 7, 3, 4)}, true},
		{"an undone write", []call{unanswered, answered("read", 7, 1, 2), answered("read", 0, 3, 4)}, false},
		{"racing pushes", []call{answered("push", 2, 0, 5), answered("push", 1, 1, 2)}, true},
		{"a number given twice", []call{answered("push", 1, 0, 5), answered("push", 1, 1, 2)}, false},
		{"no calls", nil, false},
	} {
		if err := check(test.calls); (err == nil) != test.isValid {
			t.Errorf("%s: %v", test.name, err)
		}
	}
}
