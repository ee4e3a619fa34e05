// Writes the folder build of the npm package: the type declarations, and a CommonJS copy of the modules. npm runs it as the
// script "prepare", with tsc in PATH.
//
// The copy is for loaders that cannot require a module, such as Jest. The conditions in package.json give all others
// the modules, so that a program that mixes import and require has each class once. For the same reason both share one set of
// declarations. They count as CommonJS, which TypeScript lets either kind of file import.

import { execSync } from "node:child_process"
import { copyFileSync, readFileSync, writeFileSync } from "node:fs"

const source = "httpapi/client/javascript"

/** @param {string} line */
function tsc(line) {
	execSync(`tsc --target es2026 --lib es2026,dom --skipDefaultLibCheck --outDir build ${line}`, { stdio: "inherit" })
}

tsc(`--strict --checkJs --declaration --emitDeclarationOnly ${source}/dht.js`)
for (const name of ["express.d.ts", "testing.d.ts"]) copyFileSync(`${source}/${name}`, `build/${name}`)

// tsc drops the comments of overloaded methods, so editors would not show their advice on retries. Each overload gets the text
// of its method's first comment, up to the first tag.
const tableParagraphs = readFileSync(`${source}/table.js`, "utf8").split(/\r?\n\r?\n/)
writeFileSync("build/table.d.ts", readFileSync("build/table.d.ts", "utf8").replace(/^ +(atomic|batch)(?=[<(])/gm, (start, name) => {
	const method = tableParagraphs.find(paragraph => paragraph.includes(`\tasync ${name}(`))
	if (!method) throw new Error(`table.js has no method ${name}`)
	return `${method.split("* @")[0]}*/\n${start}`
}))

// A check of these would need the types of Node and Express.
tsc(`--allowJs --noCheck --module commonjs --esModuleInterop ${source}/node.js ${source}/express.js ${source}/testing.js`)
writeFileSync("build/package.json", JSON.stringify({ type: "commonjs" }))

// Some tools resolve the "require" condition although the program can load ES modules, so its target tries the ES module first.
// Otherwise esbuild with --conditions would define each class twice, and @vercel/nft would omit the files that Node loads.
for (const entry of ["dht", "node", "express", "testing"]) {
	writeFileSync(`build/require-${entry}.js`, `try {
	module.exports = require("../${source}/${entry}.js")
} catch {
	module.exports = require("./${entry}.js")
}
`)
}

// Jest mocks by file. The Node entry must load the file that "pipelinedht" resolves to, or else jest.mock("pipelinedht") would not
// affect the methods that its Table inherits.
writeFileSync("build/node.js", readFileSync("build/node.js", "utf8").replaceAll('require("./dht.js")', 'require("./require-dht.js")'))
