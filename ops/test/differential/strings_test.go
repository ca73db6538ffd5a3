//go:build ci || soak

package differential

func stringCommand(r *random) command {
	if r.oneIn(2) {
		return cmd("GET", r.keyOf("string"))
	}
	return cmd("SET", "string"+r.pick("0", "1", "2"), r.value())
}
