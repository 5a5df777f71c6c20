import { Client } from "ticketing-client";

await using client = new Client("127.0.0.1:5225");
await using ticket = await client.acquire("invoice-4711", { budgetMs: 2000, waitMs: 5000 });

console.log(ticket.held, ticket.remainingMs);
