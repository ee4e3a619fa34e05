// Prints what programs can use of the module in a file, a line for each fact. See compat_names_test.go.

import { pathToFileURL } from "node:url"

/**
 * JavaScript knows of a function only how many arguments it requires. calls.mjs tries the options.
 * @param {string} name
 * @param {number} required
 */
function* parameters(name, required) {
	yield `${name} can be called`
	for (let place = 1; place <= required; place++) yield `${name} requires argument ${place}`
}

/**
 * @param {string} name
 * @param {any} type a class
 */
function* members(name, type) {
	yield* parameters(name, type.length)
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
	yield* parameters(name, value.length)
}

for (const [name, value] of Object.entries(await import(pathToFileURL(process.argv[2]).href))) {
	const facts = typeof value !== "function" ? [`${name} can be read`] :
		String(value).startsWith("class") ? members(name, value) : callable(name, value)
	for (const fact of facts) console.log(fact)
}
