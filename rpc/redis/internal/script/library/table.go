package library

import "github.com/pairdb/coordinator/rpc/redis/internal/script/lua"

func tableLibrary() functions {
	return functions{
		"concat": concat, "insert": insert, "remove": remove, "sort": sortList, "maxn": maxN,
		"foreach": forEach, "foreachi": forEachInList,
		"getn": func(c lua.Call) []lua.Value { return c.Return(float64(c.Len(c.Table(1)))) },
		"setn": func(c lua.Call) []lua.Value {
			c.Table(1)
			c.Fail("'setn' is obsolete")
			return nil
		},
	}
}

func concat(c lua.Call) []lua.Value {
	separator := c.StringOr(2, "")
	t := c.Table(1)
	out := c.NewBuffer()
	for i, last := c.IntOr(3, 1), c.IntOr(4, c.Len(t)); i <= last; i++ {
		text, ok := c.ToString(c.At(t, i))
		if !ok {
			c.Fail("invalid value (%s) at index %d in table for 'concat'", lua.TypeName(c.At(t, i)), i)
		}
		out.Add(text)
		if i < last {
			out.Add(separator)
		}
	}
	return c.Return(out.String())
}

func insert(c lua.Call) []lua.Value {
	t := c.Table(1)
	at := c.Len(t) + 1
	switch end := at; len(c.Args) {
	case 2:
	case 3:
		for at = c.Int(2); end > at; end-- {
			c.SetAt(t, end, c.At(t, end-1))
		}
	default:
		c.Fail("wrong number of arguments to 'insert'")
	}
	c.SetAt(t, at, c.Args[len(c.Args)-1])
	return nil
}

func remove(c lua.Call) []lua.Value {
	t := c.Table(1)
	last := c.Len(t)
	at := c.IntOr(2, last)
	if at < 1 || at > last {
		return nil
	}
	removed := c.At(t, at)
	for ; at < last; at++ {
		c.SetAt(t, at, c.At(t, at+1))
	}
	c.SetAt(t, last, nil)
	return c.Return(removed)
}

func maxN(c lua.Call) []lua.Value {
	highest := 0.0
	for key := range c.Pairs(c.Table(1)) {
		if f, ok := key.(float64); ok {
			highest = max(highest, f)
		}
	}
	return c.Return(highest)
}

func forEach(c lua.Call) []lua.Value {
	t := c.Table(1)
	f := c.Function(2)
	for key, v := range c.Pairs(t) {
		if result := c.CallOne(f, key, v); result != nil {
			return c.Return(result)
		}
	}
	return nil
}

func forEachInList(c lua.Call) []lua.Value {
	t := c.Table(1)
	f := c.Function(2)
	for i := range c.Len(t) {
		if result := c.CallOne(f, float64(i+1), c.At(t, i+1)); result != nil {
			return c.Return(result)
		}
	}
	return nil
}

// sorter is a quicksort with the median of three as its pivot (Sedgewick, Algorithms). The C
// implementation uses the same algorithm, so equal items end up in the same order.
type sorter struct {
	lua.Call
	list  *lua.Table
	order *lua.Function // order is the comparison function given to table.sort, or nil to compare with <.
}

func sortList(c lua.Call) []lua.Value {
	s := sorter{Call: c, list: c.Table(1)}
	if c.Arg(2) != nil {
		s.order = c.Function(2)
	}
	s.sort(1, c.Len(s.list))
	return nil
}

func (s *sorter) before(a, b lua.Value) bool {
	if s.order == nil {
		return s.Less(a, b, false)
	}
	return lua.IsTrue(s.CallOne(s.order, a, b))
}

func (s *sorter) swap(i, j int) {
	a := s.At(s.list, i)
	b := s.At(s.list, j)
	s.SetAt(s.list, i, b)
	s.SetAt(s.list, j, a)
}

// arrange swaps two items that are out of order, and reports whether a swap was needed.
func (s *sorter) arrange(i, j int) bool {
	wrong := s.before(s.At(s.list, j), s.At(s.list, i))
	if wrong {
		s.swap(i, j)
	}
	return wrong
}

// sort recurses only into the smaller part, so the depth of the recursion is logarithmic.
func (s *sorter) sort(low, high int) {
	s.Descend(1)
	defer s.Descend(-1)
	for low < high {
		s.arrange(low, high)
		if high-low == 1 {
			return
		}
		middle := (low + high) / 2
		if !s.arrange(low, middle) {
			s.arrange(middle, high)
		}
		if high-low == 2 {
			return
		}
		if at := s.partition(low, middle, high); at-low < high-at {
			s.sort(low, at-1)
			low = at + 1
		} else {
			s.sort(at+1, high)
			high = at - 1
		}
	}
}

// partition splits the items from low to high around the pivot at index middle, and returns the pivot's new index.
func (s *sorter) partition(low, middle, high int) int {
	pivot := s.At(s.list, middle)
	s.swap(middle, high-1)
	for i, j := low, high-1; ; s.swap(i, j) {
		for i++; s.before(s.At(s.list, i), pivot); i++ {
			s.checkOrder(i <= high)
		}
		for j--; s.before(pivot, s.At(s.list, j)); j-- {
			s.checkOrder(j >= low)
		}
		if j < i {
			s.swap(high-1, i)
			return i
		}
	}
}

func (s *sorter) checkOrder(valid bool) {
	if !valid {
		s.Fail("invalid order function for sorting")
	}
}
