options({
  columns: { status: "text", total: "bigint", customer: ["text", "/customer/id"] },
  indexes: [["status", "total"], ["customer"]],
});

fromCategory("order").foreachStream().when({
  OrderPlaced: (state, event) => ({
    status: "Open",
    total: event.data.total,
    customer: { id: event.data.customer },
  }),
  OrderShipped: (state) => ({ ...state, status: "Shipped" }),
  OrderCancelled: (state) => ({ ...state, status: "Cancelled" }),
});
