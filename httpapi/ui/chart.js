"use strict"
// This file draws a line chart over time, with both axes. Its markup is the template "chart" in index.html.

/**
 * A measurement. at is in seconds. A value of null leaves a gap in the line.
 * @typedef {{at: number, value: number | null}} ChartPoint
 */

// The time axis grows with the data, in seconds, so that a page that was just opened shows more than a stub.
const chartSpans = [60, 120, 300]

/**
 * drawChart draws points, of which the last is the present, into an element.
 * @param {Element} chart
 * @param {ChartPoint[]} points
 * @param {(value: number) => string} format
 * @param {number} minTop the lowest top of the value axis
 */
function drawChart(chart, points, format, minTop) {
	if (!chart.firstChild) chart.append(/** @type {HTMLTemplateElement} */ (document.getElementById("chart")).content.cloneNode(true))
	const now = points.at(-1)?.at ?? 0, age = now - (points.at(0)?.at ?? 0)
	const span = chartSpans.find(span => span >= age) ?? Math.max(...chartSpans)
	const peak = Math.max(0, ...points.map(point => point.value ?? 0)), top = axisTop(Math.max(minTop, peak))
	let path = "", isDrawing = false
	for (const {at, value} of points) {
		if (value !== null) {
			const position = `${(100 - 100 * (now - at) / span).toFixed(2)} ${(100 - 100 * value / top).toFixed(2)}`
			path += isDrawing ? `L${position}` : `M${position}h0` // h0 makes a point without neighbours a dot
		}
		isDrawing = value !== null
	}
	chart.querySelector(".line")?.setAttribute("d", path)
	labelAxis(chart, ".y-axis", [format(top), format(top / 2), "0"])
	labelAxis(chart, ".x-axis", [`−${inMinutes(span)}`, `−${inMinutes(span / 2)}`, "now"])
	chart.ariaLabel = peak > 0 ? `Up to ${format(peak)} in the last ${inMinutes(span)}` : "No requests"
}

/**
 * axisTop returns the least round number that is at least a value, and whose half is round too.
 * @param {number} value
 * @returns {number}
 */
function axisTop(value) {
	const power = 10 ** Math.floor(Math.log10(value))
	return power * ([1, 2, 4, 6, 8].find(step => step * power >= value) ?? 10)
}

/**
 * @param {Element} chart
 * @param {string} axis a selector
 * @param {string[]} labels
 */
function labelAxis(chart, axis, labels) {
	chart.querySelectorAll(`${axis} span`).forEach((tick, i) => { tick.textContent = labels[i] })
}

/**
 * @param {number} seconds
 * @returns {string}
 */
function inMinutes(seconds) {
	return seconds < 60 ? `${seconds} s` : `${seconds / 60} min`
}
