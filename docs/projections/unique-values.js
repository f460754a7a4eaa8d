const use = (state, event) => {
  state.customers.push(event.streamId);
};

fromCategory("customer")
  .partitionBy((event) => event.data.emailKey)
  .when({
    $init: () => ({ customers: [] }),
    CustomerRegistered: use,
    EmailChanged: use,
  });
