package rejections

import (
	"slices"
	"strings"
	"testing"
)

func TestNamesOfUnknownCommands(t *testing.T) {
	var c Counter
	c.AddUnknownCommand("HSET", true)
	c.AddUnknownCommand("hset", true)
	c.AddUnknownCommand("JSON.GET", true)
	c.AddUnknownCommand("lpush", false)
	for _, name := range []string{"", `a"b`, "a\nb", "eyJhbGciOiJFZERTQSJ9", strings.Repeat("a", maxCommandName+1)} {
		c.AddUnknownCommand(name, true)
	}
	got := c.UnknownCommands()
	want := []Command{{OtherCommands, 6}, {"hset", 2}, {"json.get", 1}}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if got, want := c.Counts(), []Count{{Redis, UnknownCommand, 9}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestUnknownCommandsAreBounded(t *testing.T) {
	var c Counter
	for i := range 26 * 26 {
		c.AddUnknownCommand(string([]rune{'a' + rune(i/26), 'a' + rune(i%26)}), true)
	}
	c.AddUnknownCommand("aa", true)
	got := c.UnknownCommands()
	if len(got) != maxCommands+1 || got[0] != (Command{OtherCommands, 26*26 - maxCommands}) ||
		got[1] != (Command{"aa", 2}) {
		t.Errorf("got %d names that begin with %v, want %d and the rest as %s",
			len(got), got[:2], maxCommands, OtherCommands)
	}
}
