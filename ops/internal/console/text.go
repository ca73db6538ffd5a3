package console

import "strconv"

// short rounds v to four significant digits, so that messages stay short.
func short(v float64) float64 {
	rounded, err := strconv.ParseFloat(strconv.FormatFloat(v, 'g', 4, 64), 64)
	if err != nil {
		return v // A number that cannot be rounded, such as one near the limit of float64, stays unchanged.
	}
	return rounded
}
