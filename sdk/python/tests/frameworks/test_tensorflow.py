import tensorflow as tf


def labels(batches):
    return [labels.numpy().tolist() for _, labels in batches]


def test_epochs_and_resuming(make, epochs):
    first, second = make(), make()
    seen = labels(first.to_tensorflow().take(5))
    second.load_state_dict(first.state_dict())
    batches = second.to_tensorflow()
    assert batches.element_spec[0] == tf.TensorSpec([None, 2], tf.float32)
    assert seen + labels(batches) + labels(batches) == epochs


def test_keras_trains_on_it(make):
    model = tf.keras.Sequential([tf.keras.layers.Dense(1, kernel_initializer="zeros")])
    model.compile(tf.keras.optimizers.SGD(1e-4), "mse")
    before, after = model.fit(make().to_tensorflow().repeat(), epochs=2, steps_per_epoch=7, verbose=0).history["loss"]
    assert after < before / 2
