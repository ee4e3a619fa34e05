// Prints what programs can use of the module in a file, a line for each fact. See compat_clients_test.go.

import { pathToFileURL } from "node:url"

/**
 * JavaScript knows of a function only how many arguments it requires. The rest is read from its source.
 * @param {string} name
 * @param {number} required
 * @param {string} source
 */
function* parameters(name, required, source) {
	yield `${name} can be called`
	const list = (/\(([^)]*)\)/.exec(source)?.[1] ?? "").split(",").map(text => text.split("=")[0].trim())
	for (const [place, parameter] of list.filter(Boolean).entries()) {
		yield `${name} takes ${parameter} in place ${place}`
		if (place < required) yield `${name} requires ${parameter}`
	}
	for (const [, object, options] of source.matchAll(/known\((\w+), "([^"]*)"\)/g)) {
		for (const option of options.split(" ")) yield `${name} takes ${object}.${option}`
	}
}

/**
 * @param {string} name
 * @param {any} type a class
 */
function* members(name, type) {
	yield* parameters(name, type.length, /^\tconstructor\(.*?^\t}/ms.exec(String(type))?.[0] ?? "")
	for (const field of Object.keys(new type())) yield `${name}.${field} can be read`
	for (const field of Object.getOwnPropertyNames(type)) yield `the class ${name} has ${field}`
	for (let prototype = type.prototype; prototype !== Object.prototype; prototype = Object.getPrototypeOf(prototype)) {
		yield `${name} is a ${prototype.constructor.name}`
		if (prototype === Error.prototype) break
		for (const [member, { value }] of Object.entries(Object.getOwnPropertyDescriptors(prototype))) {
			if (member === "constructor") continue
			if (typeof value !== "function") yield `${name}.${member} can be read`
			else yield* callable(`${name}.${member}`, value)
		}
	}
}

/**
 * @param {string} name
 * @param {Function} value
 */
function* callable(name, value) {
	yield `${name} is of the kind ${value.constructor.name}`
	yield* parameters(name, value.length, String(value))
}

for (const [name, value] of Object.entries(await import(pathToFileURL(process.argv[2]).href))) {
	const facts = typeof value !== "function" ? [`${name} can be read`] :
		String(value).startsWith("class") ? members(name, value) : callable(name, value)
	for (const fact of facts) console.log(fact)
}
