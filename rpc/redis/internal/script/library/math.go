package library

import (
	"math"
	"math/rand/v2"

	"github.com/pairdb/coordinator/rpc/redis/internal/script/lua"
)

func mathLibrary() fields {
	const radiansPerDegree = float64(math.Pi) / 180
	all := functions{
		"atan2": binary(math.Atan2), "pow": binary(lua.Pow), "fmod": fmod, "mod": fmod,
		"min":    extreme(func(a, b float64) bool { return a < b }),
		"max":    extreme(func(a, b float64) bool { return a > b }),
		"random": random, "randomseed": randomSeed, "modf": modf,
		"ldexp": func(c lua.Call) []lua.Value { return c.Return(math.Ldexp(c.Number(1), c.Int(2))) },
		"frexp": func(c lua.Call) []lua.Value {
			fraction, exponent := math.Frexp(c.Number(1))
			return c.Return(fraction, float64(exponent))
		},
	}
	for name, f := range map[string]func(float64) float64{
		"abs": math.Abs, "ceil": math.Ceil, "floor": math.Floor, "sqrt": math.Sqrt,
		"exp": math.Exp, "log": math.Log, "log10": log10,
		"sin": math.Sin, "cos": math.Cos, "tan": math.Tan, "asin": math.Asin, "acos": math.Acos, "atan": math.Atan,
		"sinh": math.Sinh, "cosh": math.Cosh, "tanh": math.Tanh,
		"deg": func(x float64) float64 { return x / radiansPerDegree },
		"rad": func(x float64) float64 { return x * radiansPerDegree },
	} {
		all[name] = func(c lua.Call) []lua.Value { return c.Return(f(c.Number(1))) }
	}
	return all.with(fields{"pi": math.Pi, "huge": math.Inf(1)})
}

func binary(f func(a, b float64) float64) function {
	return func(c lua.Call) []lua.Value {
		second := c.Number(2) // The C implementation checks the second argument first.
		c.Spend(8)
		return c.Return(f(c.Number(1), second))
	}
}

// log10 is exact for powers of 10, because scripts use the function to count digits.
func log10(x float64) float64 {
	y := math.Log10(x)
	if whole := math.Round(y); math.Abs(whole) < 300 && math.Pow10(int(whole)) == x {
		return whole
	}
	return y
}

func fmod(c lua.Call) []lua.Value {
	b := c.Number(2)
	a := c.Number(1)
	_, high := math.Frexp(a)
	_, low := math.Frexp(b)
	c.Spend(2 * max(high-low, 0)) // The cost is that of a long division, which loops once for each bit.
	return c.Return(math.Mod(a, b))
}

func modf(c lua.Call) []lua.Value {
	whole, fraction := math.Modf(c.Number(1))
	if math.IsInf(whole, 0) {
		fraction = math.Copysign(0, whole)
	}
	return c.Return(whole, fraction)
}

func extreme(better func(a, b float64) bool) function {
	return func(c lua.Call) []lua.Value {
		best := c.Number(1)
		for n := 2; n <= len(c.Args); n++ {
			if f := c.Number(n); better(f, best) {
				best = f
			}
		}
		return c.Return(best)
	}
}

// generator is the source of math.random during one execution of a script.
type generator struct{ rand.PCG }

// Seed determines the numbers that math.random returns during one execution of a script.
func Seed(m *lua.Machine, seed uint64) { lua.Private[generator](m).Seed(seed, 0) }

func randomSeed(c lua.Call) []lua.Value {
	Seed(c.Machine, uint64(c.Int(1)))
	return nil
}

func random(c lua.Call) []lua.Value {
	fraction := float64(lua.Private[generator](c.Machine).Uint64()>>11) / (1 << 53)
	low := 1
	switch len(c.Args) {
	case 0:
		return c.Return(fraction)
	case 1:
	case 2:
		low = c.Int(1)
	default:
		c.Fail("wrong number of arguments")
	}
	high := c.Int(len(c.Args))
	c.Check(low <= high, len(c.Args), "interval is empty")
	return c.Return(math.Floor(fraction*float64(high-low+1)) + float64(low))
}
