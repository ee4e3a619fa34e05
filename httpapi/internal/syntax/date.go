package syntax

import (
	"net/http"
	"time"
)

// AppendDate appends t in http.TimeFormat. It is faster than Time.AppendFormat, which parses the layout on each call.
func AppendDate(b []byte, t time.Time) []byte {
	t = t.UTC()
	year, month, day := t.Date()
	if year < 0 || year > 9999 {
		return t.AppendFormat(b, http.TimeFormat)
	}

	hour, minute, second := t.Clock()
	two := func(n int, after string) { b = append(append(b, byte('0'+n/10%10), byte('0'+n%10)), after...) }
	b = append(append(b, t.Weekday().String()[:3]...), ", "...)
	two(day, " ")
	b = append(append(b, month.String()[:3]...), ' ')
	two(year/100, "")
	two(year, " ")
	two(hour, ":")
	two(minute, ":")
	two(second, " GMT")
	return b
}
