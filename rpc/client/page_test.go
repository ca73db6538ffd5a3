package client_test

import (
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/rpc/client"
)

func TestPageHasEachMethodWithItsFields(t *testing.T) {
	page, err := os.ReadFile("../../ops/docs/go.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(page), "## Methods and options")
	rows := strings.Split(table, "\n")

	functions := map[string]reflect.Type{"Dial": reflect.TypeOf(client.Dial)}
	for method := range reflect.TypeFor[*client.Client]().Methods() {
		functions[method.Name] = method.Type
	}
	for method := range reflect.TypeFor[*client.Tx]().Methods() {
		functions["tx."+method.Name] = method.Type
	}

	refused := []string{
		"tx.Increment.Tenant", "tx.Increment.IdempotencyKey", "tx.Patch.Tenant", "tx.Patch.IdempotencyKey",
		"CountBy.Limit", "CountBy.Offset",
	}
	for name, function := range functions {
		at := slices.IndexFunc(rows, func(row string) bool {
			methods, _, _ := strings.Cut(row, " | ")
			return strings.Contains(methods, "`"+name+"`")
		})
		if at < 0 {
			t.Errorf("the table lacks %s", name)
			continue
		}
		last := function.In(function.NumIn() - 1)
		if last.Kind() != reflect.Struct {
			continue
		}
		for field := range last.Fields() {
			wanted := field.IsExported() && !slices.Contains(refused, name+"."+field.Name)
			if wanted && !strings.Contains(rows[at], "`"+field.Name+"`") {
				t.Errorf("the row of %s lacks %s", name, field.Name)
			}
		}
	}
}
