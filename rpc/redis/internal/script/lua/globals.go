package lua

// Globals holds the global variables that one execution of a script adds to the shared Environment.
type Globals struct {
	m         *Machine
	variables *Table
}

const unknownGlobal = "Script attempted to access nonexistent global variable '%s'"

// Define adds a global variable for this execution of the script only.
func (g *Globals) Define(name, v Value) {
	if g.variables == nil {
		g.variables = g.m.NewTable()
	}
	g.m.Set(g.variables, name, v)
}

// get returns a global variable that is not in the Environment, or raises an error.
func (g *Globals) get(name Value) Value {
	if g.variables != nil {
		if v := g.m.Get(g.variables, name); v != nil {
			return v
		}
	}
	if name == "_G" {
		return g.table()
	}
	text, _ := g.m.ToString(name)
	g.m.failHere(unknownGlobal, text)
	return nil
}

// table builds and defines the table _G, so that only the first use pays for it.
func (g *Globals) table() *Table {
	all := g.m.NewTable()
	g.Define("_G", all)
	for _, part := range []*Table{g.m.env.Globals, g.variables} {
		for name, v := range g.m.Pairs(part) {
			g.m.Set(all, name, v)
		}
	}
	all.meta = Frozen(map[string]Value{"__index": Native(func(c Call) []Value {
		c.Fail(unknownGlobal, c.String(2))
		return nil
	})})
	all.frozen = true
	return all
}
