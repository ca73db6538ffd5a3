package collections

import "github.com/pairdb/coordinator/rpc/redis/internal/resp"

// part returns a member's name, value or score as a reply, or null for a nil member.
type part func(m *member) resp.Reply

func nameOf(m *member) resp.Reply {
	if m == nil {
		return resp.Null()
	}
	return resp.Bulk(m.Name)
}

func valueOf(m *member) resp.Reply {
	if m == nil {
		return resp.Null()
	}
	return resp.Bulk(m.Value)
}

func scoreOf(m *member) resp.Reply {
	if m == nil {
		return resp.Null()
	}
	return resp.Double(m.Score)
}

func existence(m *member) resp.Reply { return resp.Boolean(m != nil) }

// parts returns the chosen attributes (name, value or score) of each member, in one flat list.
func parts(members []member, which ...part) []resp.Reply {
	items := make([]resp.Reply, 0, len(members)*len(which))
	for i := range members {
		for _, p := range which {
			items = append(items, p(&members[i]))
		}
	}
	return items
}

// listing returns a reply with the members' names.
// If paired is set, the function second adds each one's value or score.
func listing(members []member, paired bool, second part) resp.Reply {
	if paired {
		return resp.Pairs(parts(members, nameOf, second)...)
	}
	return names(members)
}

func names(members []member) resp.Reply { return resp.Array(parts(members, nameOf)...) }

func first(members []member) *member {
	if len(members) == 0 {
		return nil
	}
	return &members[0]
}

func count(n int) resp.Reply { return resp.Integer(n) }
