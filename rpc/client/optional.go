package client

import (
	"fmt"
	"math"
	"reflect"
	"time"
)

// Optional is a field that holds a T, or is left out. It serves where leaving the field out widens a write or a
// deletion. A plain T would take a computed zero for that, and so delete a whole range for a limit of 0:
//
//	Range{Prefix: "log/"}                      // all keys
//	Range{Prefix: "log/", Limit: count - keep} // so many keys, or ErrInvalidRequest for 0
//
// The value nil leaves the field out. An int may be any whole number, and a string or a bool may have a named type.
// Any other value that is no T causes ErrInvalidRequest.
type Optional[T any] any

// Forever is the TTL of a value that never expires.
const Forever time.Duration = math.MaxInt64

// valueOf returns the value of a field, or zero if the field is left out or has another type.
func valueOf[T comparable](field Optional[T]) T {
	value, _ := convertOptional[T](field)
	return value
}

// convertOptional returns the value of a field, and reports whether it has one that stands for a T.
func convertOptional[T any](field Optional[T]) (T, bool) {
	if value, ok := field.(T); ok || field == nil {
		return value, ok
	}
	value, ok := plainValue(reflect.ValueOf(field)).(T)
	return value, ok
}

// plainValue returns a value as an int, a string, a bool or a []string, or nil if that would change its meaning.
// A time.Duration is none of these, and no other number becomes one, because its unit would be a guess.
func plainValue(v reflect.Value) any {
	switch {
	case v.Type() == reflect.TypeFor[time.Duration]():
		return nil
	case v.CanInt():
		return int(min(max(v.Int(), math.MinInt), math.MaxInt))
	case v.CanUint() && v.Uint() <= math.MaxInt32: // A higher one is probably a difference that has wrapped around.
		return int(v.Uint())
	case v.CanFloat() && v.Float() == math.Trunc(v.Float()) && math.Abs(v.Float()) <= math.MaxInt32: // As in 1e3.
		return int(v.Float())
	case v.Kind() == reflect.String:
		return v.String()
	case v.Kind() == reflect.Bool:
		return v.Bool()
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.String:
		texts := make([]string, v.Len())
		for i := range texts {
			texts[i] = v.Index(i).String()
		}
		return texts
	}
	return nil
}

// checkType refuses a value that stands for no T, and so would count as left out.
func checkType[T any](name string, field Optional[T]) *Error {
	value, ok := convertOptional[T](field)
	if ok || field == nil {
		return nil
	}
	given := reflect.ValueOf(field)
	if _, wantsInt := any(value).(int); wantsInt && (given.CanUint() || given.CanFloat()) {
		return invalid(true, fmt.Sprintf("%s is %v, want a whole number of at most %d", name, field, math.MaxInt32))
	}
	return invalid(true, fmt.Sprintf("%s has the type %T, want %T", name, field, value))
}

// checkNotZero is like checkType, and also refuses zero. leftOut says what leaving the field out does.
func checkNotZero[T comparable](name string, field Optional[T], leftOut string) *Error {
	var zero T
	if value, ok := convertOptional[T](field); ok && value == zero {
		return invalid(true, fmt.Sprintf("%s is %#v; give it a value, or leave it out %s", name, value, leftOut))
	}
	return checkType[T](name, field)
}

// lifetimeOf returns a TTL as coordinators take it, where 0 means that the value never expires.
func lifetimeOf(field Optional[time.Duration]) (time.Duration, *Error) {
	ttl, ok := field.(time.Duration)
	switch {
	case !ok:
		return 0, checkType[time.Duration]("TTL", field)
	case ttl == Forever:
		return 0, nil
	case ttl <= 0:
		return 0, invalid(true, fmt.Sprintf("TTL is %v, want a positive time, or client.Forever", ttl))
	}
	return ttl, nil
}
