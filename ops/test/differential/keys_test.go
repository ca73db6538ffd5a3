//go:build ci || soak

package differential

func keyCommand(r *random) command { return cmd(r.pick("DEL", "TYPE"), r.key()) }
