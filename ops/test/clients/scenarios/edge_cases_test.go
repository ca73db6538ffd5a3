//go:build ci || soak

package scenarios

// edgeCase is a call with an argument at the edge of its type, and what it does through every interface.
type edgeCase struct {
	name string
	// stored has the values of the keys d/1, d/2 and so on, before the call.
	stored []string
	// call is one of these, and arguments is its JSON. Each client turns that into its own types, such as a nil slice
	// for an empty list, or its library's time for a text that begins with a date.
	//
	//	delete_range, read_range  the range of a step, as in HTTP
	//	put                       ttl_seconds; writes {} to d/1
	//	find, delete_where        where as in HTTP, and for a deletion a limit; they scan d/
	//	patch_where               where, and set
	//	add                       n, which is added to that field of d/1
	//	aggregate                 none; for each value of "by", the sum, the minimum and the maximum of n
	//	rewrite                   none; reads d/1, parses it if the interface can, and writes it to d/2
	call, arguments string
	// want is the reason of the error or the result, and then the changes: -KEY, or KEY=VALUE.
	want    string
	differs []difference
}

// difference is the outcome through some interfaces that disagree with the others.
type difference struct{ interfaces, outcome, reason string }

const (
	refused = "INVALID_REQUEST"
	long    = "1234.123456789012345678"
)

var (
	letters = []string{`{"n":"a"}`, `{"n":"b"}`, `{"n":null}`, `{}`}
	numbers = []string{`{"n":0}`, `{"n":9007199254740992}`, `{"n":9007199254740993}`, `{"n":` + long + `}`}
	// The first five times are one moment, as various programs write it.
	times = []string{
		`{"n":"2026-05-01T00:00:00.000Z"}`, `{"n":"2026-05-01 02:00:00+02"}`, `{"n":"2026-05-01T00:00"}`,
		`{"n":"2026-05-01"}`, `{"n":"2026-05-01T02:00:00+02:00[Europe/Oslo]"}`, `{"n":"2026-05-01T00:00:00.000001Z"}`,
	}
	halfEmoji = `{"n":"\ud83d"}`
)

const (
	zeroIsUnset = "generated clients send zero for a field that is not set, and that removes no data here"
	sumIsText   = "a sum is text, so that no parser of JSON rounds it"
)

var edgeCases = []edgeCase{
	// Zero
	{"a limit deletes so many keys", letters, "delete_range", `{"prefix":"d/","limit":1}`, "-d/1", nil},
	{"a limit of 0 deletes no range", letters, "delete_range", `{"prefix":"d/","limit":0}`, refused, nil},
	{"a negative limit deletes no range", letters, "delete_range", `{"prefix":"d/","limit":-1}`, refused, nil},
	{"a limit deletes so many matches", letters, "delete_where", `{"where":[["n",">",""]],"limit":1}`, "-d/1", nil},
	{"a limit of 0 deletes no matches", letters, "delete_where", `{"where":[["n",">",""]],"limit":0}`, refused, nil},
	{"a limit of 0 reads no range", letters, "read_range", `{"prefix":"d/","limit":0}`, refused, []difference{
		{"http", "d/1 d/2 d/3 d/4", zeroIsUnset},
	}},
	{"a value can have a ttl", nil, "put", `{"ttl_seconds":3600}`, "d/1={}", nil},
	{"a ttl of 0 is no ttl", nil, "put", `{"ttl_seconds":0}`, refused, []difference{{"http", "d/1={}", zeroIsUnset}}},
	{"0 is a value", numbers, "find", `{"where":[["n","=",0]]}`, "d/1", nil},

	// Empty
	{"an end bounds a deletion", letters, "delete_range", `{"prefix":"d/","end":"d/2"}`, "-d/1", nil},
	{"an empty end deletes nothing", letters, "delete_range", `{"prefix":"d/","end":""}`, refused, nil},
	{"an empty prefix deletes nothing", letters, "delete_range", `{"prefix":"","end":"d/2"}`, refused, nil},
	{"two bounds need no prefix", letters, "delete_range", `{"prefix":"","start":"d/1","end":"d/2"}`, "-d/1", nil},
	{"an empty end is no bound of a read", letters, "read_range", `{"prefix":"d/","end":""}`, "d/1 d/2 d/3 d/4", nil},
	{"nothing is in an empty list", letters, "find", `{"where":[["n","in",[]]]}`, "", nil},
	{"all is outside an empty list", letters, "find", `{"where":[["n","not_in",[]]]}`, "d/1 d/2 d/3 d/4", nil},
	{"an empty list protects no keys", letters, "delete_where", `{"where":[["n","not_in",[]]]}`, refused, nil},
	{"no conditions patch nothing", letters, "patch_where", `{"where":[],"set":{"n":1}}`, refused, nil},
	{"alternatives add up", letters, "find", `{"where":[{"or":[[["n","=","a"]],[["n","=","b"]]]}]}`, "d/1 d/2", nil},
	{"an empty alternative finds nothing", letters, "find", `{"where":[{"or":[[["n","=","a"]],[]]}]}`, refused, nil},
	{"an empty alternative deletes nothing", letters, "delete_where", `{"where":[{"or":[[]]}]}`, refused, nil},
	{"some needs a condition", letters, "find", `{"where":[["n","some",[]]]}`, refused, nil},
	{"no alternatives find nothing", letters, "find", `{"where":[{"or":[]}]}`, "", []difference{
		{"command", refused, `"or" stands between its alternatives, so there is no way to write none`},
	}},

	// Null
	{"a missing field is null", letters, "find", `{"where":[["n","=",null,"nullable"]]}`, "d/3 d/4", nil},
	{"null can be in a list", letters, "find", `{"where":[["n","in",["a",null],"nullable"]]}`, "d/1 d/3 d/4", nil},
	{"null is no list", letters, "delete_where", `{"where":[["n","not_in",null,"nullable"]]}`, refused, nil},
	{"null is no element", letters, "find", `{"where":[["n[]","=",null,"nullable"]]}`, refused, nil},
	{"null can be set", letters, "patch_where", `{"where":[["n","=","a"]],"set":{"n":null}}`, `d/1={"n":null}`, nil},
	{"a sum skips null", letters[2:], "aggregate", `{}`, `[null,0,null,null]`, []difference{
		{"http", `[null,"0",null,null]`, sumIsText},
	}},
	{"an object is no group", []string{`{"by":{}}`}, "aggregate", `{}`, refused, nil},

	// Long numbers
	{"a long integer is exact", numbers, "find", `{"where":[["n","=",9007199254740993]]}`, "d/3", nil},
	{"a long fraction is exact", numbers, "find", `{"where":[["n","=",` + long + `]]}`, "d/4", nil},
	{"the last digit counts", numbers, "find", `{"where":[["n","in",[` + long + `1]]]}`, "", nil},
	{"a long number is written back", numbers[3:], "rewrite", `{}`, "d/2=" + numbers[3], nil},
	{"a sum with a fraction is a number", []string{`{"n":0.1}`}, "add", `{"n":0.2}`, `0.3 d/1={"n":0.3}`, []difference{
		{"http", `"0.3" d/1={"n":0.3}`, sumIsText},
	}},
	{
		"a sum is exact", numbers[1:2], "add", `{"n":1}`, `9007199254740993 d/1=` + numbers[2],
		[]difference{{"http", `"9007199254740993" d/1=` + numbers[2], sumIsText}},
	},
	{
		"an aggregate is exact", []string{`{"by":` + long + `,"n":` + long + `}`, `{"by":` + long + `,"n":1}`},
		"aggregate", `{}`, `[` + long + `,1235.123456789012345678,1,` + long + `]`,
		[]difference{{"http", `[` + long + `,"1235.123456789012345678",1,` + long + `]`, sumIsText}},
	},

	// Times
	{"a zone moves a time", times, "find", `{"where":[["n","=","2026-05-01T09:00:00+09:00"]]}`, fiveKeys, nil},
	{
		"a time without a zone is UTC", times, "find", `{"where":[["n","=","2026-05-01T00:00:00"]]}`, fiveKeys,
		[]difference{{"python", refused, "Python means local time by a datetime without a zone"}},
	},
	{"a date is its midnight", times, "find", `{"where":[["n","<=","2026-05-01"]]}`, fiveKeys, nil},
	{"a microsecond counts", times, "find", `{"where":[["n","=","2026-05-01T00:00:00.000001+00:00"]]}`, "d/6", nil},
	{"only later times go", times, "delete_where", `{"where":[["n",">","2026-05-01"]]}`, "-d/6", nil},

	// Text
	{"half an emoji is written back", []string{halfEmoji}, "rewrite", `{}`, "d/2=" + halfEmoji, nil},
	{
		"half an emoji can be set", letters, "patch_where", `{"where":[["n","=","a"]],"set":` + halfEmoji + `}`,
		"d/1=" + halfEmoji, nil,
	},
	{"half an emoji is no condition", letters, "find", `{"where":[["n","=","\ud83d"]]}`, refused, nil},
	{"half an emoji is a group", []string{`{"by":"\ud83d"}`}, "aggregate", `{}`, `["\ud83d",0,null,null]`, []difference{
		{"http", `["\ud83d","0",null,null]`, sumIsText},
	}},
	{"a byte order mark hides nothing", []string{"\uFEFF" + numbers[0]}, "find", `{"where":[["n","=",0]]}`, "d/1", nil},
	{"a byte order mark is skipped", []string{"\uFEFF{}"}, "rewrite", `{}`, "d/2={}", []difference{
		{"go http command", "d/2=\uFEFF{}", "they parse no values, and so copy the bytes"},
	}},
}

const fiveKeys = "d/1 d/2 d/3 d/4 d/5"
