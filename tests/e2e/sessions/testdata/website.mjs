// An Express site with the same pages as website.py. The arguments are a port, and a module with the guide's code.
import { subscribe } from "node:diagnostics_channel"

import { rateLimit } from "express-rate-limit"
import { LimitStore } from "pipelinedht/express"

const { app, table } = await import(process.argv[3])

app.post("/enter", (request, response, next) => {
	request.session.regenerate(error => {
		if (error) return next(error)
		request.session.user = request.query.user
		response.send("welcome")
	})
})

app.post("/leave", (request, response, next) => {
	request.session.destroy(error => error ? next(error) : response.send("goodbye"))
})

app.post("/visit", (request, response) => {
	request.session.visits = (request.session.visits ?? 0) + 1
	response.send(String(request.session.visits))
})

app.post("/slow", async (request, response) => {
	const other = await fetch(request.query.meanwhile, { method: "POST", headers: { Cookie: request.headers.cookie } })
	await other.text()
	if (request.query.then === "change") request.session.cart = "tea"
	response.send(request.session.user)
})

app.post("/hundred", rateLimit({ store: new LimitStore(table, { prefix: "limits/hundred/" }), limit: 100, windowMs: 900_000 }))
app.post("/one", rateLimit({ store: new LimitStore(table, { prefix: "limits/one/" }), limit: 1, windowMs: 1450 }))
app.post(["/user", "/login", "/hundred", "/one"], (request, response) => response.send(request.session.user ?? "nobody"))

// This page is not in website.py. It tells how many calls have gone through node:http since it was last asked.
let unmerged = 0
subscribe("http.client.request.start", () => unmerged++)
app.post("/unmerged", (_, response) => {
	response.send(String(unmerged))
	unmerged = 0
})

app.listen(Number(process.argv[2]), "localhost")
