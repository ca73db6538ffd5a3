package console

import "strconv"

// choose returns the singular form for n == 1, and otherwise the plural form.
func choose[N int | int64](n N, one, many string) string {
	if n == 1 {
		return one
	}
	return many
}

// count returns a number with separators and a word, such as "1,996 writes".
func count[N int | int64](n N, one, many string) string {
	digits := strconv.FormatInt(int64(n), 10)
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits + " " + choose(n, one, many)
}

// short rounds v to four significant digits, so that messages stay short.
func short(v float64) float64 {
	rounded, err := strconv.ParseFloat(strconv.FormatFloat(v, 'g', 4, 64), 64)
	if err != nil {
		return v // The value is NaN or infinite.
	}
	return rounded
}
