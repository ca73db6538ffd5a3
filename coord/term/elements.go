package term

import "slices"

// sameArray returns the first condition, and those after it whose fields lie in the objects of the same array.
func (f Filter) sameArray(d *Document) Filter {
	if len(f) == 1 || f[0].Operator == "or" {
		return f[:1]
	}
	first := d.member(f[0].Field)
	end := 1
	for first.inner != "" && first.value.Kind() == '[' && end < len(f) && f[end].Operator != "or" {
		if next := d.member(f[end].Field); next.inner == "" || !slices.Equal(next.path, first.path) {
			break
		}
		end++
	}
	return f[:end]
}

// search is the state of one condition while the elements of an array are read.
type search struct {
	*Condition
	member *member
	inner  int   // inner is the place of the condition's field among those of an element.
	found  truth // found says whether an element is what the condition asks for, or what a negation excludes.
}

// judgeByElements adds conditions on the objects of one array to a verdict. It reads the array once, and not for each.
func (f Filter) judgeByElements(d *Document, v *Verdict) {
	var fields []string
	searches := make([]search, len(f))
	for i := range f {
		m := d.member(f[i].Field)
		if i == 0 || f[i].Field != f[i-1].Field {
			fields = append(fields, m.inner)
		}
		searches[i] = search{Condition: &f[i], member: m, inner: len(fields) - 1}
	}

	array := searches[0].member.value
	if !d.reread(len(array)) {
		v.add(&f[0], truth{})
		return
	}
	for element := range d.elements(array) {
		e := d.readElement(element, fields)
		for i := range searches {
			s := &searches[i]
			s.test(e)
			if s.IsNegation() && s.found.is(true) {
				v.add(s.Condition, truth{})
				return
			}
		}
	}
	for _, s := range searches {
		v.add(s.Condition, s.given(s.found))
	}
}

// test tests the next element, unless the search has ended.
func (s *search) test(element *Document) {
	inner := &element.members[s.inner]
	// A missing field takes no bytes of the value, so it must not cost a test. No condition on elements asks for null.
	isMissing := len(inner.value) == 0 && inner.hiddenBy.cause == noCause
	if s.found.is(true) || isMissing || !element.reread(max(len(inner.value), 1)) {
		return
	}
	s.found = s.found.or(s.Condition.test(element, s.member, inner.value, inner.hiddenBy))
}
